//! `pbcache ring copy`, with the keys of Redis clients. `cluster/settling` has the items of memcached clients.

use support::node::Node;
use support::redis_data;
use support::redis_server::Folder;

use super::{Run, client, fill, fill_large, node, ring, secret_file, write};

fn copy(source: &Node, target: &Node, options: &str) -> Run {
    Run::of(&format!("ring copy {} --node {} {options}", source.address(), target.address()))
}

/// Symptom: the copy stopped with WRONGTYPE at the first hash. Cause: it knew only `mg`. Cure: other keys go by DUMP and RESTORE.
#[test]
#[ignore = "slow"]
fn all_types_and_databases_are_copied_and_newer_writes_stay() {
    let options =
        "--max_item_size 4m --database 2=ordered --ordered_prefix lock: --database 3=pinned,prefix=eu: --database 4=together";
    let (old, new) = (ring(2, &format!("{options} --redundancy 2")), node(&format!("{options} --cores 2")));
    fill(&mut client(&old[0]));
    fill_large(&mut client(&old[0]));
    write(&mut client(&old[0]), "SET eu:a other; COPY big-string big-newer");
    for key in ["plain", "lock:a", "eu:a"] {
        old[0].connect().ask(format!("set {key} 5 0 1\r\nx\r\n"), "STORED\r\n");
    }
    let newer = "SET big-newer 1; SELECT 3; DEL list; SET list 1";
    write(&mut client(&new), newer);
    let count = redis_data::read(&mut client(&old[0])).len();
    copy(&old[1], &new, "").expect(0, &[&format!("{} items copied, 2 there already, 0 gone", count - 2)]);
    write(&mut client(&old[0]), newer);
    redis_data::assert_equal(&redis_data::read(&mut client(&old[0])), &redis_data::read(&mut client(&new)));
    new.connect().ask("mg plain f\r\nmg lock:a f\r\nmg eu:a f\r\n", "HD f5\r\n".repeat(3));
    copy(&old[0], &new, "--json").expect(0, &[&format!(r#"{{"copied":0,"present":{count},"skipped":0}}"#)]);
}

#[test]
fn an_item_follows_the_prefixes_of_the_new_ring() {
    let (old, new) = (node(""), node("--database 3=pinned,prefix=eu: --databases 4"));
    old.connect().ask("set eu:a 0 0 1\r\nx\r\n", "STORED\r\n");
    copy(&old, &new, "").expect(0, &["1 item copied"]);
    new.connect().ask("get eu:a\r\n", "VALUE eu:a 0 1\r\nx\r\nEND\r\n");
    write(&mut client(&old), "SELECT 9; SET far 1");
    copy(&old, &new, "").expect(1, &["no database 9", "--databases"]);
}

/// The rights that earlier releases have asked for, and a port without Redis' protocol.
#[test]
fn without_redis_commands_the_items_of_memcached_clients_are_copied() {
    let folder = Folder::new();
    let users = secret_file(&folder, "users", "user default off\nuser ann on >secret ~* +info +keys +get +set\n");
    let login = format!("--login_file {}", secret_file(&folder, "login", "ann:secret\n"));
    let (open, guarded, plain) = (node(""), node(&format!("--users_file {users}")), node("-B ascii"));
    write(&mut client(&open), "SET a 1; HSET h f v; SELECT 1; SET b 1");
    copy(&open, &guarded, &login).expect(0, &["1 item copied, 0 there already, 2 gone or not readable", "warning", "RESTORE"]);
    copy(&guarded, &plain, &login).expect(0, &["1 item copied", "DUMP"]);
    copy(&plain, &open, "").expect(0, &["1 there already", "does not serve Redis clients"]);
}
