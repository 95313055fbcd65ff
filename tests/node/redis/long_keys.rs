//! Keys above 2,048 bytes on a standalone node: in memory, in the log, in snapshots and on flash.
//!
//! Lives here: the nodes. Not here: the commands (`stories::long_keys`), the limit (`data/transcripts/resp/keys`).

use support::node::Node;
use support::redis::Redis;
use support::redis_server::Folder;
use support::stories::long_keys;

fn connect(node: &Node, database: u8) -> Redis {
    let mut client = Redis::connect(&node.address().to_string());
    assert_eq!(client.ask(&format!("SELECT {database}")), "OK");
    client
}

#[test]
fn long_keys_of_every_type_survive_a_crash_and_a_snapshot() {
    for durability in ["always", "snapshot"] {
        let folder = Folder::new();
        let options = ["--cores", "4", "--memory_size", "32", "--durability", durability, "--database", "2=together"];
        let options = [&options[..], &["--node_id", "a", "--data_dir", folder.path().to_str().unwrap()]].concat();
        let mut node = Node::start(&options);
        [0, 2].into_iter().for_each(|database| long_keys::write(&mut connect(&node, database)));
        if durability == "snapshot" {
            node.stop();
        }
        drop(node);
        let node = Node::start(&options);
        [0, 2].into_iter().for_each(|database| long_keys::expect(&mut connect(&node, database)));
    }
}

#[test]
#[ignore = "slow"]
fn the_values_of_long_keys_come_back_from_flash() {
    let folder = Folder::new();
    let (data, flash) = (folder.path().to_str().unwrap(), format!("{}:200m", folder.path().join("flash").display()));
    let options = ["--cores", "1", "--memory_size", "24", "--durability", "always", "--database", "0=keep"];
    let options = [&options[..], &["--node_id", "a", "--data_dir", data, "--flash", &flash]].concat();
    let node = Node::start(&options);
    let (mut client, filler) = (connect(&node, 0), "x".repeat(200_000));
    long_keys::write(&mut client);
    (0..300).for_each(|number| assert_eq!(client.ask(&format!("SET filler{number} {filler}")), "OK"));
    let reads_count = || node.connect().stat("flash", "reads").parse::<u64>().unwrap();
    let before = reads_count();
    long_keys::expect(&mut client);
    assert!(reads_count() >= before + 6, "no value was cold");
    drop(node);
    long_keys::expect(&mut connect(&Node::start(&options), 0));
}
