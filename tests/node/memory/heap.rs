//! The memory that collections free in the heap: it serves new ones, and does not stay resident beside strings.

use support::node::Node;
use support::redis::Redis;
use support::wait::until;

use super::bounds::connect;
use super::{allowance, fill, resident_bytes};

const MEMORY_MB: usize = 64;
/// Hashes that grow side by side, so that their pages alternate in the heap.
const WIDTH: usize = 100;

fn start(options: &[&str]) -> Node {
    Node::start(&[&["--cores", "2", "--memory_size", &MEMORY_MB.to_string()], options].concat())
}

/// Writes one group of hashes of 20 KB. False if the node has refused a write.
fn write_group(client: &mut Redis, group: usize) -> bool {
    (0..20).all(|round| {
        let fields: String = (0..10).map(|field| format!(" {round}:{field} {}", "v".repeat(100))).collect();
        let writes: Vec<String> = (0..WIDTH).map(|number| format!("HSET {group}:{number}{fields}")).collect();
        !client.ask(&writes.join("; ")).contains("OOM")
    })
}

/// Deletes every other hash of these groups, and waits until the node has counted their gaps.
fn thin_out(server: &Node, client: &mut Redis, groups_count: usize) {
    let keys = (0..groups_count).flat_map(|group| (0..WIDTH).step_by(2).map(move |number| format!(" {group}:{number}")));
    client.ask(&format!("DEL{}", keys.collect::<String>()));
    until(|| server.connect().stat("memory", "heap_gaps_bytes").parse::<usize>().unwrap() > (MEMORY_MB / 8) << 20);
}

/// Symptom: a full store refused writes although a fifth of its hashes were deleted. Cause: their bytes counted as gaps, which no
/// write was admitted to fill. Cure: `arena::heap_gaps`.
#[test]
#[ignore = "slow"]
fn a_full_store_takes_as_many_hashes_as_were_deleted() {
    let server = start(&["-M"]);
    let mut client = connect(&server);
    let groups_count = (0..).take_while(|&group| write_group(&mut client, group)).count();
    thin_out(&server, &mut client, groups_count);
    let new_count = (1000..).take_while(|&group| write_group(&mut client, group)).count();
    assert!(new_count >= groups_count * 2 / 5, "{new_count} new groups, after half of {groups_count} were deleted");
    assert!(resident_bytes(&server) < allowance(MEMORY_MB, 2), "{} MiB", resident_bytes(&server) >> 20);
}

#[test]
#[ignore = "slow"]
fn strings_leave_the_gaps_between_hashes_their_memory() {
    let server = start(&["--database", "1=keep"]);
    let mut client = connect(&server);
    client.ask("SELECT 1");
    let groups_count = (0..).take_while(|&group| write_group(&mut client, group)).count();
    thin_out(&server, &mut client, groups_count);
    fill(&mut server.connect(), "string", 2 * (MEMORY_MB << 10), 1000);
    until(|| resident_bytes(&server) < allowance(MEMORY_MB, 2));
}
