//! `pbcache export --for pbcache`: one file with a whole ring, which another number of nodes takes back.

use support::node::Node;
use support::redis_data;
use support::redis_server::Folder;

use super::{Run, client, fill, node, ring, write};

fn back_up(node: &Node, folder: &Folder) -> String {
    let file = format!("{}/ring.rdb", folder.path().display());
    Run::of(&format!("export {file} --for pbcache --node {}", node.address())).expect(0, &["restore it with `pbcache import`"]);
    file
}

#[test]
fn a_ring_of_three_is_restored_onto_two_nodes_with_its_client_flags() {
    let options = "--redundancy 2 --database 3=keep";
    let (old, new, folder) = (ring(3, options), ring(2, options), Folder::new());
    fill(&mut client(&old[0]));
    write(&mut client(&old[0]), "HSET fields a 1 b 2; HPEXPIREAT fields 4102444800789 FIELDS 1 a");
    let (mut items, long) = (old[1].connect(), "x".repeat(900_000));
    (1..=700).for_each(|flags| items.ask(format!("set item{flags} {flags} 0 1\r\nv\r\n"), "STORED\r\n"));
    items.ask(format!("set long 4294967295 0 {}\r\n{long}\r\n", long.len()), "STORED\r\n");
    let expected = redis_data::read(&mut client(&old[0]));
    items.ask("set brief 7 3600 1\r\nv\r\n", "STORED\r\n");
    let file = back_up(&old[2], &folder);
    let mut items = new[1].connect();
    items.ask("set item1 9 0 3\r\nold\r\n", "STORED\r\n");
    Run::of(&format!("import {file} --node {}", new[0].address())).expect(0, &["0 expired, 0 skipped"]);
    (1..=700).for_each(|flags| items.ask(format!("mg item{flags} f t v\r\n"), format!("VA 1 f{flags} t-1\r\nv\r\n")));
    items.ask("mg long f s\r\nmg key1 f\r\nmg brief f\r\n", "HD f4294967295 s900000\r\nHD f0\r\nHD f7\r\n");
    assert!((3400..=3601).contains(&client(&new[0]).ask("TTL brief").parse::<i64>().unwrap()));
    write(&mut client(&new[0]), "DEL brief");
    redis_data::assert_equal(&expected, &redis_data::read(&mut client(&new[0])));
}

#[test]
fn client_flags_keep_their_bytes_and_stay_in_their_database() {
    let (old, new, folder) = (node(""), node(""), Folder::new());
    old.connect().ask("set k 42 0 1\r\nv\r\n", "STORED\r\n");
    let file = back_up(&old, &folder);
    let bytes = std::fs::read(&file).unwrap();
    assert_eq!(bytes[..bytes.len() - 8], *b"REDIS0009\xfe\0\xfa\x0dpbcache-flags\x0242\0\x01k\x01v\xff");
    let import = format!("import {file} --node {}", new.address());
    Run::of(&format!("{import} --database 0=1")).expect(1, &["client flags need a name and a database"]);
    Run::of(&import).expect(0, &["1 key read: 1 stored"]);
    let damaged = [&bytes[..bytes.len() - 16], b"-1\0\x01k\x01v\xff\0\0\0\0\0\0\0\0"].concat();
    std::fs::write(&file, damaged).unwrap();
    Run::of(&import).expect(1, &["has damaged client flags"]);
}

#[test]
fn an_item_with_flags_is_not_restored_into_another_database() {
    let (old, new, folder) = (node("--database 2=ordered --ordered_prefix lock:"), node(""), Folder::new());
    old.connect().ask("set lock:1 42 0 1\r\nv\r\n", "STORED\r\n");
    let import = format!("import {} --node {}", back_up(&old, &folder), new.address());
    Run::of(&import).expect(1, &["client flags need a name and a database"]);
}

/// Symptom: a backup by a user who may not list conflicts passed for complete.
#[test]
fn a_backup_that_cannot_list_the_conflicts_says_so() {
    let (node, folder) = (node("--database 2=ordered"), Folder::new());
    // The rights that the manual names.
    assert_eq!(client(&node).ask("ACL SETUSER default -@all +@read +@connection +@transaction +info +time +acl"), "OK");
    back_up(&node, &folder);
    assert_eq!(client(&node).ask("ACL SETUSER default -conflict"), "OK");
    let export = format!("export {}/other.rdb --for pbcache --node {}", folder.path().display(), node.address());
    Run::of(&export).expect(1, &["the file may lack losers of conflicts", "NOPERM"]);
    Run::of(&format!("{export} --skip")).expect(0, &["warning: the losers of conflicts were not counted"]);
}
