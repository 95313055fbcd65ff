//! Large values over real sockets: read straight into their memory, and sent in bursts.
//!
//! Lives here: cuts, pipelines, ends and moves amid such values. Not here: slow readers (`abuse`), full nodes (`memory`, `room`).

use std::io::Write;
use std::net::Shutdown;
use std::thread;
use std::time::Duration;

use support::node::{Client, Node};
use support::random::Random;

/// Around the borders of a receive buffer, an inline value, a body that is kept, a chunk, and one read.
const LENGTHS: [usize; 12] = [3, 8170, 9000, 16_384, 16_385, 32_768, 33_000, 65_535, 65_536, 98_305, 300_000, 2_200_000];

/// Requests, and the replies that they must get.
#[derive(Default)]
struct Script {
    requests: Vec<u8>,
    replies: Vec<u8>,
}

impl Script {
    fn add(&mut self, request: &[&[u8]], reply: &[&[u8]]) -> &mut Self {
        self.requests.extend(request.concat());
        self.replies.extend(reply.concat());
        self
    }

    fn store(&mut self, verb: &str, key: &str, value: &[u8]) -> &mut Self {
        self.add(&[format!("{verb} {key} 0 0 {}\r\n", value.len()).as_bytes(), value, b"\r\n"], &[b"STORED\r\n"])
    }

    fn get(&mut self, key: &str, value: &[u8]) -> &mut Self {
        let head = format!("VALUE {key} 0 {}\r\n", value.len());
        self.add(&[format!("get {key}\r\n").as_bytes()], &[head.as_bytes(), value, b"\r\nEND\r\n"])
    }

    /// Sends the requests in pieces of random lengths, and reads the replies meanwhile.
    fn play(&self, client: &mut Client, random: &mut Random) {
        let mut stream = client.stream.try_clone().unwrap();
        stream.set_write_timeout(Some(Duration::from_secs(20))).unwrap();
        thread::scope(|scope| {
            scope.spawn(|| {
                let mut rest = &self.requests[..];
                while !rest.is_empty() {
                    let most = 1 << random.below(22);
                    let piece = rest.split_off(..rest.len().min(1 + random.below(most) as usize)).unwrap();
                    stream.write_all(piece).unwrap();
                    thread::yield_now();
                }
            });
            client.expect(&self.replies);
        });
    }
}

fn noise(length: usize, random: &mut Random) -> Vec<u8> {
    let period: Vec<u8> = (0..1021).map(|_| random.next() as u8).collect();
    period.repeat(length / period.len() + 1)[..length].to_vec()
}

fn start(cores: &str) -> Node {
    Node::start(&["--cores", cores, "--memory_size", "1024", "--max_item_size", "4m"])
}

#[test]
#[ignore = "slow"]
fn pipelines_of_all_lengths_in_any_pieces_are_answered_in_order() {
    let random = &mut Random(0x51ab_77e1);
    for cores in ["1", "2"] {
        let server = start(cores);
        let (mut text, mut resp) = (Script::default(), Script::default());
        for number in 0..60 {
            let (key, value) = (format!("k{}", number % 7), noise(LENGTHS[random.below(12) as usize], random));
            text.store("set", &key, &value);
            let bulk = [format!("${}\r\n", value.len()).as_bytes(), &value, b"\r\n"].concat();
            resp.add(
                &[b"*5\r\n$3\r\nSET\r\n$2\r\n", key.as_bytes(), b"\r\n", &bulk, b"$2\r\nEX\r\n$3\r\n900\r\n"],
                &[b"+OK\r\n"],
            );
            for _ in 0..random.below(4).pow(2) {
                text.get(&key, &value);
                resp.add(&[b"*2\r\n$3\r\nGET\r\n$2\r\n", key.as_bytes(), b"\r\n"], &[&bulk]);
            }
            if random.one_in(3) {
                text.store("append", &key, b">").store("prepend", &key, b"<").get(&key, &[b"<", &value[..], b">"].concat());
            }
        }
        text.play(&mut server.connect(), random);
        resp.play(&mut server.connect(), random);
        let read_bytes: usize = server.connect().stat("", "bytes_read").parse().unwrap();
        assert!(read_bytes.abs_diff(text.requests.len() + resp.requests.len()) < 100, "{read_bytes} bytes are counted");
    }
}

#[test]
fn a_client_that_ends_amid_a_value_stores_nothing_and_leaves_its_memory() {
    let (server, random) = (Node::start(&["--cores", "1", "--memory_size", "8"]), &mut Random(0x0dd_c0de));
    for missing in [1, 2, 3, 1024, 65_536, 400_000, 899_000].repeat(3) {
        let (mut client, old) = (server.connect(), noise(65_536, random));
        Script::default().store("set", "k", &old).play(&mut client, random);
        let mut torn = Script::default();
        torn.store("set", "k", &noise(900_000, random));
        client.send(&torn.requests[..torn.requests.len() - missing]);
        client.stream.shutdown(Shutdown::Write).unwrap();
        assert_eq!(client.read_to_end(), b"");
        Script::default().get("k", &old).play(&mut server.connect(), random);
    }
}

/// Symptom: such a client stayed where it was. Cause: behind a single receive only a hop's reply led to a move. Cure: the receive does.
#[test]
fn a_client_of_large_values_changes_its_core_and_a_drain_ends_it_amid_a_value() {
    let (mut server, random) = (start("2"), &mut Random(0x3c0f_fee5));
    let mut client = server.connect();
    for tag in 0..8 {
        let (key, value) = (format!("{{t{tag}}}"), noise(40_000, random));
        for _ in 0..50 {
            // Apart: a connection does not move while a body is being sent.
            Script::default().store("set", &key, &value).play(&mut client, random);
            Script::default().get(&key, &value).play(&mut client, random);
        }
    }
    assert!((0..2).any(|core| client.stat("shards", &format!("{core}:moved")) != "0"));
    client.send(&Script::default().store("set", "k", &noise(500_000, random)).requests[..300_000]);
    server.signal(libc::SIGTERM);
    assert_eq!(server.wait(Duration::from_secs(20)), Some(0));
}

/// Symptom: pipelined gets of 64 KiB took a page fault for each 4 KiB. Cause: a connection's second output of a turn was copied to a
/// backlog, in a fresh mapping. Cure: it is made together with the first, or in the next turn.
#[test]
fn large_values_take_no_page_faults_in_steady_state() {
    let (server, random) = (start("1"), &mut Random(0xfa17_5eed));
    let faults = || -> usize {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", server.pid())).unwrap();
        stat.rsplit(')').next().unwrap().split_whitespace().nth(7).unwrap().parse().unwrap()
    };
    let mut clients = [server.connect(), server.connect()];
    for length in [16_384, 65_536, 66_000, 300_000] {
        let (value, mut sets, mut gets) = (noise(length, random), Script::default(), Script::default());
        for _ in 0..6 {
            sets.store("set", "k", &value);
            gets.get("k", &value);
        }
        // The least of several rounds: the first ones fill pools and the sockets' buffers.
        let rounds = (0..5).map(|_| {
            let before = faults();
            for script in [&sets, &gets].repeat(10) {
                clients.iter_mut().for_each(|client| client.send(&script.requests));
                clients.iter_mut().for_each(|client| client.expect(&script.replies));
            }
            faults() - before
        });
        let least = rounds.min().unwrap();
        assert!(least < 24, "{least} faults in 240 requests of {length} bytes");
    }
}
