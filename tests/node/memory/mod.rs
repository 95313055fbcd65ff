//! The memory budget of a running node.
//!
//! Lives here: resident memory, eviction and room as a client sees them. Not here: the engine's own tests.

use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use pbcache::arena::{Arena, Lines};
use pbcache::limits;
use support::node::{Client, Node, command};
use support::ports::free_port;
use support::random::Random;

mod bounds;
mod heap;
mod long_requests;
mod room;

/// Resident memory that a node may have.
fn allowance(memory_mb: usize, cores: usize) -> usize {
    (memory_mb << 20) + limits::beside_memory_bytes(cores)
}

/// The allowance is for the release build, whose code takes 9 MiB. That of the tests' build takes 15, and counts as 12.
fn resident_bytes(server: &Node) -> usize {
    let excess_bytes = server.code_bytes().saturating_sub(12 << 20);
    server.resident_bytes() - excess_bytes
}

fn start_with_small_pages(options: &[&str]) -> Node {
    let port = free_port();
    let mut command = command(port, options);
    // SAFETY: one system call without pointers between fork and exec.
    unsafe {
        command.pre_exec(|| {
            libc::prctl(libc::PR_SET_THP_DISABLE, 1usize, 0usize, 0usize, 0usize);
            Ok(())
        })
    };
    Node::spawn(command, port)
}

fn fill(client: &mut Client, prefix: &str, count: usize, value_bytes: usize) {
    let value = "v".repeat(value_bytes);
    let batch = (256 << 10) / (value_bytes + 64) + 1;
    for start in (0..count).step_by(batch) {
        let end = (start + batch).min(count);
        let requests = (start..end).map(|i| format!("set {prefix}{i} 0 0 {value_bytes}\r\n{value}\r\n"));
        client.send(requests.collect::<String>());
        client.expect("STORED\r\n".repeat(end - start));
    }
}

#[test]
#[ignore = "slow"]
fn ten_times_as_much_as_fits_stays_within_the_budget() {
    for (cores, value_bytes) in [(1usize, 100usize), (2, 1000), (2, 10_000), (2, 200_000)] {
        let server = Node::start(&["--cores", &cores.to_string(), "--memory_size", "64"]);
        let mut client = server.connect();
        let count = 10 * (64 << 20) / (value_bytes + 60);
        let mut most = 0;
        for part in 0..10 {
            fill(&mut client, &format!("part{part}:"), count / 10, value_bytes);
            most = most.max(resident_bytes(&server));
        }
        assert!(most < allowance(64, cores), "{value_bytes} B values: {} MiB", most >> 20);
        let held: usize = client.stat("", "bytes").parse().unwrap();
        assert!(held > 32 << 20, "{value_bytes} B values: only {} MiB of items are held", held >> 20);
    }
}

/// Symptom: with values of 10 to 100 KB, each store waited for 5 s and failed once memory was full. Cause: records that filled a segment
/// by a third each, which were moved without end. Cure: what is long lies in pages.
#[test]
#[ignore = "slow"]
fn a_full_node_takes_every_store_whatever_the_sizes() {
    let sizes = [("10 to 100 KB", 10_000u64, 100_000u64), ("18 to 54 KB", 18_000, 54_000), ("500 B to 50 KB", 500, 50_000)];
    for (cores, memory_mb, times) in [(2usize, 100usize, 3), (1, 64, 3), (4, 64, 3), (2, 8, 10)] {
        let server = Node::start(&["--cores", &cores.to_string(), "--memory_size", &memory_mb.to_string()]);
        let mut client = server.connect();
        let (value, mut random, mut number, mut most) = (vec![b'v'; 100_000], Random(0x9e37_79b9), 0, 0);
        for (name, least, greatest) in sizes {
            let mut left = times * (memory_mb << 20) as u64;
            while left > 0 {
                let mut requests = Vec::new();
                for _ in 0..8 {
                    let length = least + random.below(greatest - least);
                    requests.extend(format!("set key{number} 0 0 {length}\r\n").into_bytes());
                    requests.extend(&value[..length as usize]);
                    requests.extend(b"\r\n");
                    (number, left) = (number + 1, left.saturating_sub(length));
                }
                client.send(requests);
                client.expect("STORED\r\n".repeat(8));
            }
            most = most.max(resident_bytes(&server));
            let held: usize = client.stat("", "bytes").parse().unwrap();
            let share = held as f64 / (memory_mb << 20) as f64;
            assert!(
                share > if memory_mb / cores > 8 { 0.9 } else { 0.8 },
                "{cores} cores, {memory_mb} MB, {name}: {share:.3} held"
            );
        }
        // In one answer: between two, cores may evict ahead of need.
        client.send("stats\r\n");
        let figures = client.lines_until("END");
        let figure =
            |name: &str| figures.iter().find_map(|line| line.strip_prefix(&format!("STAT {name} "))?.parse::<u64>().ok());
        assert_eq!(figure("curr_items").unwrap() + figure("evictions").unwrap(), number, "{cores} cores, {memory_mb} MB");
        assert!(most < allowance(memory_mb, cores), "{cores} cores, {memory_mb} MB: {} MiB resident", most >> 20);
    }
}

/// Symptom: a node with 128 cores took 4.6 MiB a core before anybody asked for anything, 2 MiB of them for queues that were empty. Cause: queues
/// and receive buffers were written when they were made. Cure: they are zeroes of the system, and their sizes add up in `limits`.
#[test]
#[ignore = "slow"]
fn a_hundred_and_twenty_eight_cores_keep_to_their_part_of_memory() {
    let (cores, memory_mb) = (128usize, 256usize);
    let server = Node::start(&["--cores", &cores.to_string(), "--memory_size", &memory_mb.to_string()]);
    assert!(resident_bytes(&server) < cores * limits::CORE_BYTES / 2 + limits::PROCESS_BYTES, "nobody has asked for anything");
    // Every core to every other, more than full, and each receive buffer used.
    let mut clients: Vec<Client> = (0..2 * cores).map(|_| server.connect()).collect();
    let value = "v".repeat(1000);
    let each = 2 * (memory_mb << 20) / 1000 / clients.len();
    let mut most = 0;
    for (number, client) in clients.iter_mut().enumerate() {
        for start in (0..each).step_by(64) {
            let requests = (start..start + 64).map(|i| format!("set {number}:{i} 0 0 1000\r\n{value}\r\n"));
            client.send(requests.collect::<String>());
            client.expect("STORED\r\n".repeat(64));
        }
        most = most.max(resident_bytes(&server));
    }
    // Clients that do not take what they ask for, and requests that do not end.
    let many: String = (0..100).map(|i| format!(" 0:{i} 1:{i}")).collect();
    let mut greedy: Vec<_> = (0..2 * cores).map(|_| TcpStream::connect(server.address()).unwrap()).collect();
    for stream in &mut greedy {
        stream.set_nonblocking(true).unwrap();
        let _ = stream.write(format!("get{many}\r\n").repeat(20).as_bytes());
        let _ = stream.write(format!("get {}", "k ".repeat(8000)).as_bytes());
    }
    for _ in 0..20 {
        clients[0].ask("mn\r\n", "MN\r\n");
        most = most.max(resident_bytes(&server));
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(most < allowance(memory_mb, cores), "{} MiB of {}", most >> 20, allowance(memory_mb, cores) >> 20);
}

#[test]
fn a_large_item_fits_however_many_cores_share_the_memory() {
    let server = Node::start(&["--cores", "64", "--memory_size", "64"]);
    let mut client = server.connect();
    let value = "v".repeat((1 << 20) - 200);
    for i in 0..40 {
        client.ask(format!("set key{i} 0 0 {}\r\n{value}\r\n", value.len()), "STORED\r\n");
        client.ask(format!("get key{i}\r\n"), format!("VALUE key{i} 0 {}\r\n{value}\r\nEND\r\n", value.len()));
    }
}

#[test]
#[ignore = "slow"]
fn a_core_with_all_the_keys_may_use_most_of_the_memory() {
    let server = Node::start(&["--cores", "4", "--memory_size", "64"]);
    let mut client = server.connect();
    // One hash tag: all keys on one core.
    fill(&mut client, "{tag}", 60_000, 1000);
    let held: usize = client.stat("", "bytes").parse().unwrap();
    assert!(held > 40 << 20, "only {} MiB of items are held", held >> 20);
    // The other cores still find room.
    fill(&mut client, "other", 10_000, 1000);
    client.ask("get other9999\r\n", format!("VALUE other9999 0 1000\r\n{}\r\nEND\r\n", "v".repeat(1000)));
}

/// Whether the page at an address of this process is resident.
fn is_resident(address: usize) -> bool {
    let mut entry = [0; 8];
    std::fs::File::open("/proc/self/pagemap").unwrap().read_exact_at(&mut entry, address as u64 / 4096 * 8).unwrap();
    u64::from_ne_bytes(entry) >> 63 == 1
}

/// Whether the mapping at an address of this process asks for huge pages.
fn prefers_huge_pages(address: usize) -> bool {
    let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let has_address = |line: &str| {
        let (start, end) = line.split_once(' ')?.0.split_once('-')?;
        Some((usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?).contains(&address))
    };
    let mut lines = smaps.lines().skip_while(|line| has_address(line) != Some(true));
    lines.find(|line| line.starts_with("VmFlags:")).unwrap().contains(" hg")
}

/// Symptom: a node of 100 MB had 125 MiB when the sizes of values had changed. Cause: pages that it had given back lay in huge pages, which
/// the kernel may fill again. Cure: a mapping with such holes asks for no new huge pages.
#[test]
fn memory_with_holes_asks_for_no_huge_pages() {
    let arena = Arena::new(16 << 20, 16 << 20, 1).unwrap();
    let (start, lease_all) = (arena.base().addr().get(), || std::iter::from_fn(|| arena.lease()).collect::<Vec<_>>());
    let mut segments = lease_all();
    // A kernel without huge pages refuses the advice.
    let has_huge_pages = prefers_huge_pages(start);
    segments.retain(|segment| segment.index() % 2 == 0);
    assert!(arena.charge(8 << 20));
    assert!(!prefers_huge_pages(start));
    arena.discharge(8 << 20);
    segments.extend(lease_all());
    assert_eq!(prefers_huge_pages(start), has_huge_pages);
}

#[test]
#[cfg_attr(not(target_arch = "x86_64"), ignore = "needs pages of 4 KiB")]
fn nothing_is_resident_behind_the_segments_or_the_lines_of_a_full_arena() {
    // Lines begin anywhere in a huge page: of two lengths, one ends inside of one.
    for limit_bytes in [9 << 19, 11 << 19] {
        let arena = Arena::new(limit_bytes, 64 << 20, 1).unwrap();
        let ends_at_limit = |start: usize| is_resident(start + limit_bytes - 1) && !is_resident(start + limit_bytes);
        let mut segments = Vec::new();
        while let Some(mut segment) = arena.lease() {
            segment.bytes_mut().fill(1);
            segments.push(segment);
        }
        assert!(ends_at_limit(arena.base().addr().get()), "segments");
        drop(segments);
        let mut lines = Lines::reserve(&arena, 1 << 20).unwrap();
        while lines.commit(64) {
            lines.get_mut(lines.count() - 1).0[0] = 1;
        }
        assert!(ends_at_limit(std::ptr::from_ref(lines.get(0)).addr()), "lines");
    }
}

/// A figure of the node's `/proc/PID/status`, in KiB.
fn status_kib(server: &Node, name: &str) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    status.split_once(&format!("{name}:")).unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
}

/// Bounds of several times what `benches/parts/footprint.py` prints. Code is left out: its size depends on the build.
#[test]
fn an_idle_node_its_cores_and_its_connections_take_little_memory() {
    // Where huge pages are `always` on, stacks and heaps may get them.
    let start = |cores| start_with_small_pages(&["--cores", cores]);
    let (one, five) = (start("1"), start("5"));
    let node_kib = status_kib(&one, "RssAnon");
    assert!(node_kib < 4096, "{node_kib} KiB for a node");
    let core_kib = status_kib(&five, "RssAnon").saturating_sub(node_kib) / 4;
    assert!(core_kib < 1536, "{core_kib} KiB for a core");
    let connect = |_| {
        let mut client = one.connect();
        client.ask("get key\r\n", "END\r\n");
        client
    };
    // The receive buffers are touched first: they belong to the core.
    (0..limits::RECEIVE_BUFFERS_COUNT).map(connect).for_each(drop);
    let before_kib = status_kib(&one, "RssAnon");
    let clients: Vec<Client> = (0..200).map(connect).collect();
    let connection_kib = status_kib(&one, "RssAnon").saturating_sub(before_kib) / clients.len();
    assert!(connection_kib < 6, "{connection_kib} KiB for a connection");
}
