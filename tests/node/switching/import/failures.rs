//! Damaged files, and targets that are full or go away.

use support::process::Process;
use support::random::Random;

use super::*;

#[test]
#[ignore = "needs redis-server"]
fn a_cut_or_changed_file_ends_in_one_sentence_and_writes_nothing() {
    let seed = std::env::var("SEED").map_or(1, |text| text.parse().unwrap());
    println!("SEED={seed}");
    let (mut random, folder) = (Random(seed), Folder::new());
    let (untouched, scratch) = (Nodes::start(1, "--cores 1"), Nodes::start(1, "--cores 1"));
    for release in Release::ALL {
        let Some(source) = RedisServer::start(release, &[]) else { continue };
        fill_short(&mut source.connect(), release);
        let whole = std::fs::read(save(&source)).unwrap();
        for _ in 0..25 {
            let (at, mut changed) = (1 + random.below(whole.len() as u64 - 1) as usize, whole.clone());
            untouched.import(&file(&folder, "cut.rdb", &whole[..at]), "").fails_with(&format!("at byte {at}"));
            changed[at] ^= 1 + random.below(255) as u8;
            untouched.import(&file(&folder, "changed.rdb", &changed), "--skip").fails_with("byte ");
            // A pipe is written as it comes, so the damage reaches the writer too.
            let piped = run(&mut tool(&format!("--node {} --skip -", scratch.address())), &changed);
            piped.fails_with("pbcache import: ");
        }
    }
    assert_eq!(untouched.connect().ask("DBSIZE"), "0");
}

#[test]
fn lengths_are_not_believed_and_unknown_forms_are_named() {
    let check = |bytes: &[u8]| run(&mut tool("--check -"), bytes);
    let huge = b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff";
    for start in [&b"\0\x01k"[..], b"\x10\x01k", b"\x0e\x01k\x01", b"\0\x01k\xc3\x01"] {
        check(&snapshot(&[start, huge])).fails_with("in key \"k\" in database 0");
    }
    check(&snapshot(&[b"\x21\x03new"])).fails_with("the unknown form 33 of RDB version 11 at byte 9, in key \"new\"");
    check(b"*2\r\n$3\r\nDEL\r\n$1\r\nkk\r\n").fails_with("damaged command behind byte 0");
    check(b"*1\r\n$4000000000\r\nx").succeeds_with("are dropped");
    check(b"\x1f\x8b").fails_with("unpack");
    check(b"").fails_with("is empty");
}

/// Keys with 50,000 bytes each.
fn strings(count: usize) -> Vec<u8> {
    let record = |index| [format!("\0\x06k{index:05}").as_bytes(), b"\x80\0\0\xc3\x50", &[b'x'; 50_000]].concat();
    snapshot(&[&(0..count).flat_map(record).collect::<Vec<u8>>()])
}

#[test]
#[ignore = "slow"]
fn a_full_node_fails_the_import() {
    let folder = Folder::new();
    let path = file(&folder, "dump.rdb", &strings(600));
    Nodes::start(1, "--cores 1 --memory_size 16m").import(&path, "--skip").fails_with("the node has evicted");
    Nodes::start(1, "--cores 1 --memory_size 16m")
        .import(&path, "--allow_eviction")
        .succeeds_with("warning: the node has evicted");
    Nodes::start(1, "--cores 1 --memory_size 16m -M").import(&path, "--skip").fails_with("OOM").fails_with("for key \"k00");

    // Only a member that the tool does not talk to is too small.
    let large = Nodes::start(1, "--cores 1 --memory_size 200m --redundancy 2");
    let _small = Nodes::start(1, &format!("--cores 1 --memory_size 16m --node_id small --join {}", large.address()));
    let mut client = large.0[0].connect();
    until(|| client.stat("ring", "nodes") == "2" && client.stat("handoff wait 1", "settled") == "yes");
    large.import(&path, "").fails_with("node small has evicted");
}

/// Imports a pipe, and lets something happen when the tool has begun to write.
fn interrupted(mut nodes: Nodes, event: impl FnOnce(&mut Nodes)) -> Outcome {
    let (bytes, mut child) = (strings(20), Process::spawn(&mut tool(&format!("--node {} -", nodes.address()))));
    let (mut pipe, (most, rest)) = (child.stdin.take().unwrap(), bytes.split_at(bytes.len() - 9));
    pipe.write_all(most).unwrap();
    until(|| nodes.connect().ask("EXISTS k00000") == "1");
    event(&mut nodes);
    _ = pipe.write_all(rest);
    drop(pipe);
    outcome(child)
}

#[test]
#[ignore = "slow"]
fn a_node_that_goes_away_fails_the_import() {
    interrupted(Nodes::start(1, "--cores 1"), |nodes| nodes.0.clear()).fails_with("has closed the connection at key \"k000");
    interrupted(Nodes::start(2, "--cores 1"), |nodes| drop(nodes.0.pop())).fails_with("again");
    let restart = |nodes: &mut Nodes| {
        let (port, first) = (nodes.0.pop().unwrap().port, nodes.address());
        nodes.0.push(Node::spawn(support::node::command(port, &["--cores", "1", "--join", &first]), port));
    };
    interrupted(Nodes::start(2, "--cores 1"), restart).fails_with("again");
}

#[test]
fn a_cut_within_a_long_collection_leaves_the_old_value_and_nothing_else() {
    let nodes = Nodes::start(1, "--cores 2");
    write(&mut nodes.connect(), "SET list old");
    let element = [&b"\x80\0\x01\x86\xa0"[..], &[b'x'; 100_000]].concat();
    let bytes = snapshot(&[b"\x01\x04list\x09", &element.repeat(9)]);
    nodes.import_pipe(&bytes[..bytes.len() - 5000]).fails_with("in key \"list\"");
    assert_eq!(nodes.connect().ask("KEYS *; GET list"), "list; old");
}
