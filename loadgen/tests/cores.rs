//! loadgen and servers with several cores: the load that arrives is the one that was asked for, and the counts are the server's.
//!
//! The server is `witness.py`, which writes down each key and its port. A node's counters would not do: they depend on how it reads.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

/// A finished run of loadgen, and its folder.
struct Trial {
    folder: PathBuf,
    code: Option<i32>,
    said: String,
}

/// The keys that came over one connection.
struct Conversation {
    /// The core whose port it used; `None` for the common port.
    core: Option<u32>,
    requests: Vec<Request>,
}

struct Request {
    is_get: bool,
    key: String,
}

impl Trial {
    fn run(line: &str, servers: &[&str], nap: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("loadgen-cores-{:016x}", fastrand::u64(..)));
        std::fs::create_dir_all(&folder).unwrap();
        std::os::unix::fs::symlink(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/witness.py"), folder.join("witness")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
        command.args(line.split_whitespace()).args(servers).current_dir(&folder).env("WITNESS", &folder).env("NAP", nap);
        let output = command.output().expect("loadgen runs");
        Self {
            folder,
            code: output.status.code(),
            said: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
        }
    }

    fn compare(more: &str, server: &str) -> Self {
        Self::run(&format!("{COMPARE} {more} --"), &[server], "")
    }

    fn table(more: &str) -> Self {
        Self::run(
            &format!("table --pbcache ./witness --shrink 100 --rounds 1 --duration 0.05 --warm_up 0.01 --out . {more}"),
            &[],
            "",
        )
    }

    #[track_caller]
    fn succeeded(self) -> Self {
        assert_eq!(self.code, Some(0), "{}", self.said);
        self
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.join(name)).expect(name)
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.read(name)).expect("JSON")
    }

    /// The connections that asked for a key.
    fn conversations(&self) -> Vec<Conversation> {
        let conversation = |name: String| {
            let text = self.read(&name);
            let request = |line: &str| Request { is_get: line.contains(" get "), key: line.rsplit(' ').next().unwrap().into() };
            Some(Conversation { core: text.split_once(' ')?.0.parse().ok(), requests: text.lines().map(request).collect() })
        };
        let names = std::fs::read_dir(&self.folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.ends_with(".requests")).filter_map(conversation).collect()
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

impl Conversation {
    /// For each key of its gets, or of its sets: whether another of so many cores owns it. The placement is the published one.
    fn crossings(&self, is_get: bool, cores: u32) -> Vec<bool> {
        let owner = |key: &str| (xxhash_rust::xxh3::xxh3_64_with_seed(key.as_bytes(), SEED) >> 54) as u32 * cores / 1024;
        let requests = self.requests.iter().filter(|request| request.is_get == is_get);
        requests.map(|request| Some(owner(&request.key)) != self.core).collect()
    }

    /// Whether these eighths of its gets and of its sets crossed, to one key.
    fn keeps_to(&self, [get, set]: [usize; 2], cores: u32) -> bool {
        [(true, get), (false, set)].into_iter().all(|(is_get, eighths)| {
            let crossings = self.crossings(is_get, cores);
            crossings.iter().filter(|crosses| **crosses).count() == crossings.len() * eighths / 8
        })
    }

    /// The connections that store the keys first send no get.
    fn has_gets(&self) -> bool {
        self.requests.iter().any(|request| request.is_get)
    }
}

const COMPARE: &str = "compare --keys 2000 --connections 4 --rounds 1 --duration 0.1 --warm_up 0.01 --json json";
const FOUR_CORES: &str = "./witness --cores 4 --port {port} --shard_ports {shard_ports}";
const SEED: u64 = u64::from_be_bytes(*b"pbcache1");

#[test]
fn each_connection_sends_the_given_share_to_other_cores() {
    for (more, eighths) in [
        ("--crossing 0", [0, 0]),
        ("--shard_aware", [0, 0]),
        ("--crossing 7/8 --threads 2", [7, 7]),
        ("--crossing set:7/8", [0, 7]),
        ("--crossing get:0.5,set:1 --multi_get 5", [4, 8]),
    ] {
        let trial = Trial::compare(&format!("--ratio get:1,set:1 --depth 32 {more}"), FOUR_CORES).succeeded();
        let measured: Vec<Conversation> = trial.conversations().into_iter().filter(Conversation::has_gets).collect();
        assert_eq!(measured.iter().filter_map(|one| one.core).collect::<BTreeSet<_>>().len(), 4, "{more}: a connection a core");
        for conversation in measured {
            assert!(conversation.requests.len() >= 32 && conversation.keeps_to(eighths, 4), "{more}");
            let crossings = conversation.crossings(true, 4);
            assert!(crossings.split(|crosses| !crosses).all(|streak| streak.len() < 8), "{more}: {crossings:?}");
        }
    }
}

#[test]
fn a_get_in_place_of_a_crossing_set_stays_at_home() {
    // Most sets find their key being written.
    let trial = Trial::compare("--crossing set:1 --ratio set:1 --keys 40 --depth 64", FOUR_CORES).succeeded();
    let measured: Vec<Conversation> = trial.conversations().into_iter().filter(Conversation::has_gets).collect();
    assert!(!measured.is_empty() && measured.iter().all(|conversation| conversation.keeps_to([0, 8], 4)));
}

#[test]
fn a_share_that_cannot_be_kept_is_told() {
    for (more, server, code, words) in [
        ("--crossing 9/8", FOUR_CORES, 2, "not a share between 0 and 1"),
        ("--crossing 7/8 --ratio incr:1", FOUR_CORES, 2, "does not pick the keys of incr"),
        ("--crossing 7/8", "./witness --cores 2 --port {port}", 0, "start it with --shard_ports"),
        ("--crossing 7/8", "./witness --port {port} --shard_ports {shard_ports}", 0, "no key can cross"),
    ] {
        let trial = Trial::compare(more, server);
        assert!(trial.code == Some(code) && trial.said.contains(words), "{more}: {}", trial.said);
    }
}

#[test]
fn a_comparison_counts_sleeps_and_submissions_per_request() {
    let line = format!("{COMPARE} --keys 10 --ratio get:1 --connections 1 --duration 0.5 --");
    let trial = Trial::run(&line, &["./witness --port {port}", "echo"], "0.02").succeeded();
    let columns = &trial.json("json")["rows"][0]["columns"];
    let (witness, echo) = (&columns[0]["samples"][0], &columns[1]["samples"][0]);
    // The witness naps once a request, and may also wait for the request and for its log. The echo sends once.
    assert!((0.9..10.0).contains(&witness["sleeps"].as_f64().unwrap()) && witness["submissions"].is_null(), "{witness}");
    assert!((0.9..10.0).contains(&echo["submissions"].as_f64().unwrap()) && echo["busiest_share"] == 1.0, "{echo}");
    for name in ["\nsleeps per request ", "\nsubmissions per request ", "\nbusiest thread, % "] {
        assert!(trial.said.contains(name), "{}", trial.said);
    }
}

#[test]
fn servers_that_are_compared_at_once_work_in_the_same_seconds() {
    for (switch, is_at_once) in [("--at_once", true), ("", false)] {
        let line = format!("{COMPARE} {switch} --keys 10 --ratio get:1 --connections 1 --duration 0.5 --");
        let trial = Trial::run(&line, &["./witness --port {port}"; 2], "0.01").succeeded();
        // Each witness has one file for the gets that it was asked, and the last of them is the end of its round.
        let paths = std::fs::read_dir(&trial.folder).unwrap().map(|entry| entry.unwrap().path());
        let logs = paths.filter(|path| std::fs::read_to_string(path).is_ok_and(|text| text.starts_with("- get ")));
        let mut ends: Vec<_> = logs.map(|path| path.metadata().unwrap().modified().unwrap()).collect();
        ends.sort();
        assert_eq!(ends[1].duration_since(ends[0]).unwrap().as_millis() < 400, is_at_once, "{ends:?}");
    }
}

#[test]
fn the_crossing_rows_ask_one_node_with_three_shares() {
    let trial = Trial::table("--sections crossing --cores 1,2").succeeded();
    assert_eq!(trial.read("starts").lines().count(), 1);
    let shares = [[0, 0], [7, 7], [0, 7]];
    let measured: Vec<Conversation> = trial.conversations().into_iter().filter(|one| one.core.is_some()).collect();
    let kept = |one: &Conversation| shares.into_iter().filter(|share| one.keeps_to(*share, 2)).collect::<Vec<_>>();
    assert!(measured.iter().all(|one| !kept(one).is_empty()));
    assert!(shares.iter().all(|share| measured.iter().any(|one| kept(one) == [*share])));
    let page = trial.read("table.md");
    assert!(page.contains("| none cross | 7 of 8 cross | only sets cross |\n") && page.contains(" --cores 1,2"), "{page}");
    assert!(page.lines().any(|line| line.starts_with("| 2 cores, sets alone | 100 | ") && line.ends_with(" | – |")), "{page}");
}

#[test]
fn the_rows_of_a_hot_key_ask_for_one_key() {
    let trial = Trial::table("--sections skew --cores 3").succeeded();
    let keys = |one: &Conversation| one.requests.iter().map(|request| request.key.clone()).collect::<BTreeSet<_>>();
    let measured = trial.conversations().into_iter().filter(|one| one.has_gets() && one.requests.len() >= 16);
    let (hot, spread): (Vec<_>, Vec<_>) = measured.map(|one| keys(&one)).partition(|keys| keys.len() == 1);
    // Three connections in each of the rows with 16 in flight: two with one key, two with many.
    assert!(hot.len() >= 6 && spread.len() >= 6 && hot.iter().all(|keys| *keys == hot[0]), "{hot:?}");
}

#[test]
fn every_server_gets_as_many_threads_as_asked_for() {
    // The witness does not speak RESP, so its answers in the second section count as wrong.
    let trial = Trial::table("--sections threads,io_threads --cores 3,16 --memcached ./witness --valkey ./witness");
    let starts = trial.read("starts");
    for count in [3, 16] {
        for words in [format!("--admin_port 0 -t {count} "), format!("nobody -t {count} "), format!("--io-threads {count}\n")] {
            assert!(starts.contains(&words), "`{words}` is not in {starts}");
        }
    }
    let page = trial.read("table.md");
    assert!(trial.code == Some(1) && page.contains("| 16 cores, get and set | 1 / 16 / 100 | memcached | "), "{page}");
}

#[test]
fn two_programs_of_one_name_have_a_column_each() {
    let trial = Trial::table("--sections threads --cores 1 --earlier ./witness --earlier_name pbcache").succeeded();
    assert!(trial.read("table.md").contains("| in flight | pbcache | pbcache |\n"));
}

#[test]
fn the_rows_of_latency_are_an_open_loop_far_below_saturation() {
    let line = "table --pbcache ./witness --sections latency --cores 2 --shrink 100 --rounds 1 --warm_up 0.01 --out .";
    let trial = Trial::run(line, &[], "0.005").succeeded();
    let sample = &trial.json("table.json")["sections"][0]["rows"][0]["cells"][0]["samples"][0];
    // The naps bound two connections to 440 requests a second. A busy machine only lowers that, and its tenth.
    assert!(sample["rate"].as_f64().unwrap() < 100.0 && sample["late_p99_us"].is_number(), "{sample}");
    assert!(trial.read("table.md").contains("| client late, p99, µs |"));
}
