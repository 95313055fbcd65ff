//! Values of many megabytes, without Redis' defaults: in any command, and over a slow link of a ring.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use support::node::{Node, command};
use support::ports::free_port;
use support::redis::Redis;
use support::wait::until;

/// Symptom: a request above 8 MB ended its connection whatever `--max_item_size` said, unless it was a plain SET.
/// Cause: only Redis' defaults gave a core room for one. Cure: a raised limit does too.
#[test]
#[ignore = "slow"]
fn any_command_takes_a_value_up_to_max_item_size_on_a_full_node() {
    let server = Node::start(&["--cores", "2", "--memory_size", "160", "--max_item_size", "24m"]);
    let (mut client, long) = (Redis::connect(&server.address().to_string()), "x".repeat(20 << 20));
    for key in 0..200 {
        assert_eq!(client.call(&["SET", &key.to_string(), &long[..1 << 20]]), "OK");
    }
    let length = long.len().to_string();
    assert_eq!(client.call(&["SET", "timed", &long, "PXAT", "4102444800123"]), "OK");
    assert_eq!(client.ask("STRLEN timed; PEXPIRETIME timed"), format!("{length}; 4102444800123"));
    assert_eq!(client.call(&["HSET", "hash", "f", &long]), "1");
    assert_eq!(client.ask("HSTRLEN hash f"), length);
    assert_eq!([client.ask("MULTI"), client.call(&["APPEND", "text", &long]), client.ask("EXEC")], ["OK", "QUEUED", &length]);
}

#[test]
#[ignore = "slow"]
fn an_ordered_key_refuses_more_than_128_mb_and_names_that_limit() {
    let server = Node::start(&["--cores", "1", "--memory_size", "600", "--max_item_size", "200m", "--database", "1=ordered"]);
    let (mut client, long) = (Redis::connect(&server.address().to_string()), "x".repeat(129 << 20));
    assert_eq!([client.call(&["SET", "key", &long]), client.ask("SELECT 1")], ["OK"; 2]);
    assert!(client.call(&["SET", "key", &long]).contains("128 MB at most"));
    until(|| client.ask("SET key short; GET key") == "OK; short");
}

/// Symptom: a long write failed with "may have been executed", and its receiver counted as down.
/// Cause: it had 300 ms to arrive, and heartbeats waited behind it. Cure: both timeouts grow with its length.
#[test]
fn a_long_write_and_a_long_replica_may_take_their_time() {
    let ports = [free_port(), free_port()];
    let slow = slow_link(ports[1]);
    let members = format!("127.0.0.1:{},{slow}", ports[0]);
    let options =
        ["--cores", "1", "--memory_size", "400", "--max_item_size", "32m", "--redundancy", "2", "--ringnode", &members];
    let near = Node::spawn(command(ports[0], &options), ports[0]);
    let _far = Node::spawn(command(ports[1], &[&options[..], &["--advertise", &slow]].concat()), ports[1]);
    let (mut client, long) = (Redis::connect(&near.address().to_string()), "x".repeat(28 << 20));
    for is_forwarded in [true, false] {
        let mut keys = (0..).map(|number| format!("key{number}"));
        let key = keys.find(|key| client.ask(&format!("JOB HOME {key}")).contains(&slow) == is_forwarded).unwrap();
        // A loaded machine may lose a link for other reasons. The fault lost it at every attempt.
        let has_arrived = (0..3).any(|_| {
            until(|| near.connect().stat("handoff wait 1", "settled") == "yes");
            let lost_count = near.connect().stat("peers", "links_lost");
            client.call(&["SET", &key, &long]) == "OK" && near.connect().stat("peers", "links_lost") == lost_count
        });
        assert!(has_arrived, "is_forwarded: {is_forwarded}");
        assert_eq!(client.ask(&format!("STRLEN {key}")), long.len().to_string());
    }
}

/// Returns the address of a proxy to a port. Requests pause behind every 20 MiB, for longer than a node may be silent.
fn slow_link(port: u16) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            let Ok(node) = TcpStream::connect(("127.0.0.1", port)) else { continue };
            let (replies, answers) = (node.try_clone().unwrap(), caller.try_clone().unwrap());
            std::thread::spawn(move || pass_on(replies, answers, usize::MAX));
            std::thread::spawn(move || pass_on(caller, node, 20 << 20));
        }
    });
    address
}

fn pass_on(mut source: TcpStream, mut target: TcpStream, period_bytes: usize) {
    let (mut buffer, mut passed_bytes) = (vec![0; 1 << 16], 0);
    _ = target.set_nodelay(true);
    while let Ok(count @ 1..) = source.read(&mut buffer) {
        passed_bytes += count;
        if passed_bytes >= period_bytes {
            passed_bytes -= period_bytes;
            std::thread::sleep(Duration::from_millis(800));
        }
        if target.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    _ = target.shutdown(Shutdown::Both);
}
