//! `CLIENT TRACKING` in a ring: a client hears of the keys that it has read, whichever nodes own and write them.
//!
//! A node that stands still ends leases, and clients are then told to drop everything. So each story is told again until it has gone without
//! that; an invalidation that never comes fails at once.
//!
//! Lives here: these stories. Not here: the words of a lone node (`transcripts`), the sessions between nodes (`simulation::near`).

use std::collections::BTreeSet;

use support::ring::{Client, Ring};
use support::wait::until;

/// A connection, and the keys that it was told of; `*` for all.
struct Listener {
    client: Client,
    told: BTreeSet<String>,
}

impl Listener {
    fn new(ring: &Ring, node: usize, commands: &[&str]) -> Self {
        let mut listener = Self { client: ring.connect(node), told: BTreeSet::new() };
        commands.iter().for_each(|command| _ = listener.ask(command));
        listener
    }

    /// The next value, flat.
    fn read(&mut self) -> Vec<String> {
        let line = self.client.read_line();
        let (kind, count) = (line.as_bytes()[0], line[1..].parse::<usize>());
        match (kind, count) {
            (b'$', Ok(count)) => vec![String::from_utf8_lossy(&self.client.read_bytes(count + 2)[..count]).into()],
            (b'*' | b'>', Ok(count)) => (0..count).flat_map(|_| self.read()).collect(),
            (b'%', Ok(count)) => (0..2 * count).flat_map(|_| self.read()).collect(),
            _ => vec![line],
        }
    }

    /// The next value, unless it is an invalidation.
    fn next(&mut self) -> Option<Vec<String>> {
        let mut words = self.read();
        let Some(at) = words.iter().position(|word| word.ends_with("invalidate")).filter(|_| words[0] != "subscribe") else {
            return Some(words);
        };
        self.told.extend(words.drain(at + 1..).map(|key| if key == "_" || key == "$-1" { "*".into() } else { key }));
        None
    }

    fn ask(&mut self, command: &str) -> Vec<String> {
        self.client.send(format!("{command}\r\n").as_bytes());
        std::iter::repeat_with(|| self.next()).flatten().next().unwrap()
    }

    /// Waits until it was told of these keys, or of all. True if it was told of exactly these.
    fn hears(&mut self, keys: &[String]) -> bool {
        while !self.told.contains("*") && !keys.iter().all(|key| self.told.contains(key)) {
            assert_eq!(self.next(), None);
        }
        std::mem::take(&mut self.told) == keys.iter().cloned().collect()
    }
}

/// Keys of all nodes and cores, for one telling of a story.
fn keys(round: &mut u32) -> Vec<String> {
    *round += 1;
    (0..12).map(|number| format!("k{round}.{number}")).collect()
}

fn write(ring: &Ring, node: usize, keys: &[String]) {
    let mut client = ring.connect(node);
    keys.iter().for_each(|key| until(|| client.set(key) == "STORED"));
}

#[test]
fn a_client_hears_of_what_it_has_read_and_of_nothing_else() {
    let (ring, mut round) = (Ring::start(3, &["--cores", "2", "--redundancy", "2"]), 0);
    type Commands = dyn Fn(&[String]) -> Vec<String>;
    let reads: [&Commands; 4] = [
        &|keys| keys.iter().map(|key| format!("GET {key}")).collect(),
        &|keys| vec![format!("MGET {}", keys.join(" "))],
        &|keys| keys.iter().flat_map(|key| ["MULTI".into(), format!("PTTL {key}"), "EXEC".into()]).collect(),
        &|keys| keys.iter().map(|key| format!("EVAL \"return redis.call('get', KEYS[1])\" 1 {key}")).collect(),
    ];
    for read in reads {
        until(|| {
            let (keys, mut listener) = (keys(&mut round), Listener::new(&ring, 0, &["HELLO 3", "CLIENT TRACKING ON"]));
            let (wanted, others) = keys.split_at(9);
            write(&ring, 1, &wanted[..4]);
            read(wanted).iter().for_each(|command| _ = listener.ask(command));
            write(&ring, 2, others);
            listener.ask("PING");
            let was_quiet = listener.told.is_empty();
            write(&ring, round as usize % 3, wanted);
            listener.hears(wanted) && was_quiet
        });
    }
}

/// Symptom: a client kept an expired value. Cause: it was told only when the item was removed, and that may wait for its whole segment.
#[test]
fn a_client_hears_of_an_expiry_although_the_item_stays_in_memory() {
    let options = ["--cores", "2"];
    for ring in [Ring::found(&options), Ring::start(3, &options)] {
        let mut round = 0;
        until(|| {
            let (keys, mut listener) = (keys(&mut round), Listener::new(&ring, 0, &["HELLO 3", "CLIENT TRACKING ON"]));
            let (brief, lasting) = keys.split_at(9);
            // A shorter expiry leaves an item among those that last.
            keys.iter().for_each(|key| _ = listener.ask(&format!("SET {key} v PX 3600500")));
            (0..40).for_each(|number| _ = listener.ask(&format!("SET other{number} v PX 3600500")));
            brief.iter().for_each(|key| _ = listener.ask(&format!("PEXPIRE {key} 300")));
            let values = listener.ask(&format!("MGET {}", keys.join(" ")));
            values == ["v"; 12] && listener.hears(brief) && {
                assert_eq!(listener.ask(&format!("EXISTS {}", brief.join(" "))), [":0"]);
                assert_eq!(listener.ask(&format!("EXISTS {}", lasting.join(" "))), [":3"]);
                true
            }
        });
    }
}

#[test]
fn redirect_optin_optout_and_noloop_hold_in_a_ring() {
    let (ring, mut round) = (Ring::start(2, &["--cores", "2"]), 0);
    for (mode, mark, is_marked_told) in [("OPTIN", "YES", true), ("OPTOUT", "NO", false)] {
        until(|| {
            let (keys, mut target) = (keys(&mut round), Listener::new(&ring, 0, &[]));
            let id = target.ask("CLIENT ID").remove(0);
            target.ask("SUBSCRIBE __redis__:invalidate");
            let mut reader = Listener::new(&ring, 0, &[&format!("CLIENT TRACKING ON {mode} REDIRECT {}", &id[1..])]);
            let (marked, unmarked) = keys.split_at(6);
            for key in &keys {
                if marked.contains(key) {
                    reader.ask(&format!("CLIENT CACHING {mark}"));
                }
                reader.ask(&format!("GET {key}"));
            }
            let (told, untold) = if is_marked_told { (marked, unmarked) } else { (unmarked, marked) };
            write(&ring, 1, &[untold, told].concat());
            target.hears(told)
        });
    }
    until(|| {
        let (keys, mut listener) = (keys(&mut round), Listener::new(&ring, 0, &["HELLO 3", "CLIENT TRACKING ON NOLOOP"]));
        keys.iter().for_each(|key| _ = listener.ask(&format!("GET {key}")));
        keys[..8].iter().for_each(|key| _ = listener.ask(&format!("SET {key} own")));
        write(&ring, 0, &keys[8..10]);
        write(&ring, 1, &keys[10..]);
        listener.hears(&keys[8..])
    });
    let refusal = Listener::new(&ring, 0, &[]).ask("CLIENT TRACKING ON BCAST");
    assert!(refusal[0].starts_with("-ERR BCAST is not possible in a ring"), "{refusal:?}");
}

#[test]
fn a_client_hears_of_a_flush_and_of_an_owner_that_dies() {
    let (ring, mut round) = (Ring::start(2, &["--cores", "1"]), 0);
    let ends: [&dyn Fn(); 2] = [&|| until(|| ring.connect(1).line("flush_all\r\n") == "OK"), &|| ring.kill(1)];
    for end in ends {
        let mut listener = Listener::new(&ring, 0, &["HELLO 3", "CLIENT TRACKING ON"]);
        until(|| {
            listener.told.clear();
            [keys(&mut round), keys(&mut round), keys(&mut round)]
                .concat()
                .iter()
                .for_each(|key| _ = listener.ask(&format!("GET {key}")));
            listener.told.is_empty()
        });
        end();
        while listener.told.is_empty() {
            assert_eq!(listener.next(), None);
        }
    }
}

#[test]
fn a_reader_that_stands_still_holds_no_write_for_good() {
    let (ring, mut round) = (Ring::start(2, &["--cores", "1"]), 0);
    let (keys, mut listener) = (keys(&mut round), Listener::new(&ring, 0, &["HELLO 3", "CLIENT TRACKING ON"]));
    keys.iter().for_each(|key| _ = listener.ask(&format!("GET {key}")));
    ring.signal(0, libc::SIGSTOP);
    write(&ring, 1, &keys);
    ring.signal(0, libc::SIGCONT);
    listener.hears(&keys);
}

#[test]
fn a_node_that_gets_a_ring_voids_what_its_clients_have_read() {
    let mut ring = Ring::found(&["--cores", "2"]);
    let mut reader = Listener::new(&ring, 0, &["HELLO 3", "CLIENT TRACKING ON", "GET k"]);
    let mut of_prefixes = Listener::new(&ring, 0, &["HELLO 3", "CLIENT TRACKING ON BCAST"]);
    ring.join(0, &[]);
    assert!(reader.hears(&["*".into()]));
    // The connection is closed.
    while !of_prefixes.client.read_line().is_empty() {}
}
