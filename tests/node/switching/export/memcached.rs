//! `pbcache import memcached://`, from the real memcached.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Stdio};

use support::node::{Client, Node};
use support::original::original;
use support::ports::free_port;
use support::redis_server::Folder;
use support::wait::until;

use super::{Run, client, node, ring, secret_file};
use crate::tls::Authority;

fn memcached(options: &str) -> Option<Node> {
    let (mut command, port) = (Command::new(&original()?.program), free_port());
    command.args(format!("-l 127.0.0.1 -p {port} -U 0 -t 1 -u root {options}").split_whitespace());
    let server = Node::launch(command.stdin(Stdio::null()), port);
    until(|| TcpStream::connect(server.address()).is_ok());
    Some(server)
}

fn import(sources: &[&Node], node: &Node, options: &str) -> Run {
    let urls: String = sources.iter().map(|source| format!(" memcached://{}", source.address())).collect();
    Run::of(&format!("import {urls} --node {} {options}", node.address()))
}

fn set(client: &mut Client, key: &str, flags_and_expiry: &str, value: &str) {
    client.ask(format!("set {key} {flags_and_expiry} {}\r\n{value}\r\n", value.len()), "STORED\r\n");
}

fn set_many(client: &mut Client, prefix: &str, count: usize, value: &str) {
    (0..count).for_each(|index| client.send(format!("set {prefix}{index} {index} 0 {} noreply\r\n{value}\r\n", value.len())));
    client.ask("mn\r\n", "MN\r\n");
}

fn left_s(client: &mut Client, key: &str) -> i64 {
    client.send(format!("mg {key} t\r\n"));
    client.line().trim_end()["HD t".len()..].parse().unwrap()
}

#[test]
#[ignore = "needs memcached"]
fn items_arrive_with_flags_and_expiry_and_newer_writes_stay() {
    let Some(source) = memcached("") else { return };
    let nodes = ring(2, "--cores 2 --database 2=ordered --ordered_prefix lock:");
    let (mut old, mut new, long) = (source.connect(), nodes[1].connect(), "x".repeat(700_000));
    set_many(&mut old, "key", 2000, "v");
    for (key, flags_and_expiry, value) in
        [("100%é", "4294967295 5000", ""), ("far", "0 2147000000", "a\r\nb"), ("lock:a", "1 0", "me"), ("long", "0 0", &long)]
    {
        set(&mut old, key, flags_and_expiry, value);
    }
    old.ask("ms YSBiAP8= 1 b F7\r\nx\r\nms stale 1\r\nx\r\nmd stale I\r\n", "HD\r\nHD\r\nHD\r\n");
    set(&mut new, "key7", "0 0", "newer");
    import(&[&source], &nodes[0], "--check").expect(0, &["2,006 keys read: 2,005 to store", "\"long\"", "--memory_size"]);
    new.ask("get key1\r\n", "END\r\n");
    import(&[&source], &nodes[0], "").expect(0, &["2,006 keys read: 2,004 stored, 1 there already, 1 expired, 0 skipped"]);
    new.ask("get key7 key1999 stale\r\n", "VALUE key7 0 5\r\nnewer\r\nVALUE key1999 1999 1\r\nv\r\nEND\r\n");
    new.ask(
        "get 100%é far lock:a\r\n",
        "VALUE 100%é 4294967295 0\r\n\r\nVALUE far 0 4\r\na\r\nb\r\nVALUE lock:a 1 2\r\nme\r\nEND\r\n",
    );
    new.ask("mg YSBiAP8= b f\r\nmg long v\r\n", format!("HD f7\r\nVA 700000\r\n{long}\r\n"));
    assert!((4000..=5001).contains(&left_s(&mut new, "100%é")) && left_s(&mut new, "far") > 3_000_000);
    assert_eq!(left_s(&mut new, "key1"), -1);
    import(&[&source], &nodes[0], "").expect(0, &[" 0 stored, 2,005 there already"]);
}

#[test]
#[ignore = "needs memcached"]
fn a_key_on_which_servers_disagree_is_left_out_and_not_deleted() {
    let Some((one, two)) = memcached("").zip(memcached("")) else { return };
    let node = node("");
    for (server, name, expiry) in [(&one, "one", "0"), (&two, "two", "5000")] {
        let mut client = server.connect();
        set_many(&mut client, name, 700, name);
        set_many(&mut client, "both", 700, "same");
        set(&mut client, "timed", &format!("0 {expiry}"), "same");
        set(&mut client, "flags", &format!("{expiry} 0"), "same");
        ["differs", "rewritten"].into_iter().for_each(|key| set(&mut client, key, "0 0", name));
    }
    let mut new = node.connect();
    set(&mut new, "rewritten", "0 0", "newer");
    import(&[&one, &two], &node, "--skip").expect(0, &["2,104 keys read: 2,101 stored, 0 there already, 0 expired, 3 skipped"]);
    new.ask("get differs flags rewritten two0\r\n", "VALUE rewritten 0 5\r\nnewer\r\nVALUE two0 0 3\r\ntwo\r\nEND\r\n");
    assert!(left_s(&mut new, "timed") > 0);
    import(&[&one, &two], &node, "").expect(1, &["different values", "--skip"]);
}

/// Symptom: after an import, no client computed a stale item again. Cause: the tool's `mg` had won that task. Cure: it gives the win back.
#[test]
#[ignore = "needs memcached"]
fn the_win_of_a_stale_item_stays_with_the_clients_of_the_source() {
    let Some((one, two)) = memcached("").zip(memcached("")) else { return };
    let (node, mut old) = (node(""), one.connect());
    set_many(&mut old, "key", 3000, "v");
    for key in ["key1", "key1500", "key999", "YSBi b"] {
        let (name, flag) = key.split_once(' ').unwrap_or((key, ""));
        old.ask(format!("ms {name} 1 T5000 {flag}\r\nx\r\nmd {key} I\r\n"), "HD\r\nHD\r\n");
    }
    two.connect().ask("ms key1 1\r\nx\r\nmd key1 I\r\n", "HD\r\nHD\r\n");
    old.ask("md key7 I\r\nmg key7\r\n", "HD\r\nHD X W\r\n");
    import(&[&one, &two], &node, "--check").expect(0, &["2,996 to store, 5 expired"]);
    import(&[&one, &two], &node, "").expect(0, &["2,996 stored, 0 there already, 5 expired"]);
    old.ask("mg key1\r\nmg key1500\r\nmg key999\r\nmg YSBi b\r\n", "HD X W\r\n".repeat(4));
    two.connect().ask("mg key1\r\n", "HD X W\r\n");
    // A client had won this one before.
    old.ask("mg key7\r\n", "HD Z X\r\n");
    old.ask("mg key2\r\n", "HD\r\n");
}

#[test]
#[ignore = "needs memcached"]
fn a_node_without_room_is_no_success() {
    let Some(source) = memcached("-I 2m -m 200") else { return };
    set(&mut source.connect(), "long", "0 0", &"x".repeat(1_500_000));
    set(&mut source.connect(), "short", "0 0", "x");
    let node = node("--memory_size 16m");
    import(&[&source], &node, "").expect(1, &["\"long\"", "--max_item_size"]);
    import(&[&source], &node, "--skip").expect(0, &["1 skipped"]);
    assert_eq!(client(&node).ask("KEYS *"), "short");
    set_many(&mut source.connect(), "key", 600, &"x".repeat(100_000));
    import(&[&source], &node, "--skip").expect(1, &["evicted", "--memory_size"]);
}

#[test]
#[ignore = "needs memcached"]
fn passwords_and_tls_work_at_both_ends() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let (users, password, port) =
        (secret_file(&folder, "users", "ann:secret\n"), secret_file(&folder, "password", "secret\n"), free_port());
    // Not every memcached is built with TLS.
    let has_tls = original().is_some_and(|found| Run::of_command(Command::new(&found.program).arg("-h")).text.contains("-Z"));
    let tls = format!("-Z -o ssl_chain_cert=@node.pem,ssl_key=@node.key -l notls:127.0.0.1:{port}");
    let Some(source) = memcached(&authority.expand(&format!("-Y {users} {}", if has_tls { &tls } else { "" }))) else { return };
    // memcached opens its listeners one after the other, so the first that accepts says nothing of the second.
    let plain = ("127.0.0.1", if has_tls { port } else { source.port });
    until(|| TcpStream::connect(plain).is_ok());
    let mut old = Client::new(TcpStream::connect(plain).unwrap());
    set(&mut old, "login", "0 0", "ann secret");
    set(&mut old, "key", "0 0", "value");
    let node = node(&authority.expand(&format!("-Z --tls_cert @node.pem --tls_key @node.key --requirepass_file {password}")));
    let to_node = authority.expand(&format!("--tls_ca @ca.pem --password_file {password}"));
    let to_both = authority.expand(&format!("{to_node} {}", if has_tls { "--source_tls_ca @ca.pem" } else { "" }));
    import(&[&source], &node, &to_both).expect(1, &["asks for a password", "--source_password_file"]);
    let login = |user: &str| format!("{to_both} --source_user {user} --source_password_file {password}");
    import(&[&source], &node, &login("bob")).expect(1, &["refuses the login"]);
    import(&[&source], &node, &login("ann")).expect(0, &["1 key read: 1 stored"]);
    Run::of(&format!("export {}/dump.rdb --node {} {to_node}", folder.path().display(), node.address()))
        .expect(0, &["1 written"]);
}

/// Stands in front of a memcached, and refuses the requests that 1.5 lacks. Its crawler is busy at first.
fn serve_as_old_release(client: TcpStream, server: TcpStream) {
    let (mut busy_count, mut replies, mut answers) = (2, server.try_clone().unwrap(), client.try_clone().unwrap());
    std::thread::spawn(move || std::io::copy(&mut replies, &mut answers));
    for request in BufReader::new(&client).lines().map_while(Result::ok) {
        let refusal = match request.as_str() {
            "lru_crawler metadump hash" => "BADCLASS invalid class id",
            "lru_crawler metadump all" if busy_count > 0 => {
                busy_count -= 1;
                "BUSY currently processing crawler request"
            }
            _ if request.starts_with('m') => "ERROR",
            // The hash table misses no item that the LRU maintainer is moving.
            _ => {
                (&server).write_all(format!("{}\r\n", request.replace("metadump all", "metadump hash")).as_bytes()).unwrap();
                continue;
            }
        };
        (&client).write_all(format!("{refusal}\r\n").as_bytes()).unwrap();
    }
    _ = server.shutdown(Shutdown::Both);
}

#[test]
#[ignore = "needs memcached"]
fn a_busy_release_without_meta_commands_is_read_too() {
    let Some(source) = memcached("") else { return };
    let (node, listener, mut old) = (node(""), TcpListener::bind("127.0.0.1:0").unwrap(), source.connect());
    set_many(&mut old, "key", 100, "v");
    set(&mut old, "timed", "9 5000", "t");
    old.ask("ms YSBi 1 b\r\nx\r\n", "HD\r\n");
    let (front, behind) = (listener.local_addr().unwrap(), source.address());
    std::thread::spawn(move || {
        for client in listener.incoming().take(2) {
            std::thread::spawn(move || serve_as_old_release(client.unwrap(), TcpStream::connect(behind).unwrap()));
        }
    });
    let run = Run::of(&format!("import memcached://{front} --node {} --skip", node.address()));
    run.expect(0, &["102 keys read: 101 stored", "binary key"]);
    let mut new = node.connect();
    new.ask("get timed key99\r\n", "VALUE timed 9 1\r\nt\r\nVALUE key99 99 1\r\nv\r\nEND\r\n");
    assert!((4000..=5002).contains(&left_s(&mut new, "timed")) && left_s(&mut new, "key0") == -1);
}

#[test]
#[ignore = "needs memcached"]
fn a_source_of_the_wrong_kind_gets_the_right_command() {
    let Some(source) = memcached("-X") else { return };
    let node = node("");
    import(&[&source], &node, "").expect(1, &["without -X"]);
    import(&[&node], &node, "").expect(1, &["pbcache ring copy"]);
    Run::of(&format!("ring copy {} --node {}", source.address(), node.address())).expect(1, &["pbcache import memcached://"]);
}
