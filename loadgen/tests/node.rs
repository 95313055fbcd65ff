//! loadgen against a real node: what both sides counted agrees, a client that knows the cores never crosses them, and miss ratios lie
//! where they must.
//!
//! Lives here: what needs a node that is right. Not here: servers that are wrong (`broken`).

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

/// A running node with two cores, each with a port of its own; Redis clients have the port behind those.
struct Node {
    child: Child,
    port: u16,
}

impl Node {
    fn start() -> Self {
        Self::with("")
    }

    fn with(options: &str) -> Self {
        let program = program();
        for _ in 0..20 {
            // Below the ports of clients: after a test with many connections, most of those cannot be bound for a minute.
            let port = 14_000 + TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port() % 1000 * 4;
            let line =
                format!("--ip 127.0.0.1 --cores 2 --memory_size 64 --port {port} --shard_ports {}", port.saturating_add(1));
            let mut node = Command::new(&program);
            node.args(["--admin_port", "0", "--redis_port", &port.saturating_add(3).to_string()]);
            node.args(line.split_whitespace()).args(options.split_whitespace()).stdout(Stdio::piped()).stderr(Stdio::null());
            let mut child = node.spawn().expect("the node starts");
            let mut said = String::new();
            BufReader::new(child.stdout.take().unwrap()).read_line(&mut said).unwrap();
            if !said.is_empty() {
                return Self { child, port };
            }
            // A neighbouring port was taken.
            child.wait().unwrap();
        }
        panic!("no four free ports in a row");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The node that the workspace's build has put beside loadgen. A build from here would have other features, so it would compile the
/// node again and replace it under other tests.
fn program() -> PathBuf {
    let program = Path::new(env!("CARGO_BIN_EXE_loadgen")).with_file_name("pbcache");
    assert!(program.exists(), "{} is missing: test with --workspace, or run `cargo build` first", program.display());
    program
}

/// Runs loadgen and gives its report.
fn run(port: u16, more: &str) -> Value {
    let report = std::env::temp_dir().join(format!("loadgen-node-{}-{port}.json", std::process::id()));
    let line = format!(
        "run --target 127.0.0.1:{port} --connections 6 --keys 2000 --duration 0.6 --warm_up 0.1 --json {} {more}",
        report.display()
    );
    let output = Command::new(env!("CARGO_BIN_EXE_loadgen")).args(line.split_whitespace()).output().expect("loadgen runs");
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    // 2: the client could not keep up. On a busy machine that says nothing of what is asked here.
    assert!(matches!(output.status.code(), Some(0 | 2)), "{text}");
    let value = serde_json::from_str(&std::fs::read_to_string(&report).expect("a report")).expect("JSON");
    let _ = std::fs::remove_file(report);
    value
}

fn stats(port: u16, words: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(format!("stats {words}\r\nquit\r\n").as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

/// Sum over the cores of a figure of `stats shards`.
fn over_cores(port: u16, name: &str) -> u64 {
    let text = stats(port, "shards");
    let values = text.lines().filter_map(|line| line.strip_prefix("STAT ")?.split_once(&format!(":{name} ")));
    values.map(|(_, value)| value.trim().parse::<u64>().unwrap()).sum()
}

#[test]
fn a_client_that_knows_the_cores_never_crosses_them() {
    let node = Node::start();
    // A client that does not know them crosses, and so does the storing of the keys.
    run(node.port, "--depth 4");
    assert!(over_cores(node.port, "crossed") > 100);
    for protocol in ["text", "meta", "binary", "http"] {
        let before = over_cores(node.port, "crossed");
        let report = run(node.port, &format!("--shard_aware --no_load --depth 4 --protocol {protocol}"));
        assert!(report["totals"]["requests"].as_u64().unwrap() > 100);
        assert_eq!(over_cores(node.port, "crossed") - before, 0, "{protocol}");
    }
}

#[test]
fn a_client_that_knows_the_ring_needs_no_second_node() {
    let first = Node::start();
    let second = Node::with(&format!("--join 127.0.0.1:{}", first.port));
    let ports = [first.port, second.port];
    let has_joined =
        |port| stats(port, "handoff wait 1").contains("settled yes") && stats(port, "ring").contains("STAT nodes 2");
    assert!((0..60).any(|_| ports.into_iter().all(has_joined)));
    let forwarded = || {
        let count =
            |port| stats(port, "peers").split("commands_forwarded").nth(1)?.split_whitespace().next()?.parse::<u64>().ok();
        ports.map(|port| count(port).unwrap())
    };
    let both = format!("--target 127.0.0.1:{} --depth 4", second.port);
    run(first.port, &both);
    let before = forwarded();
    assert!(before.iter().all(|count| *count > 100), "{before:?}");
    let report = run(first.port, &format!("{both} --ring_aware --no_load"));
    assert!(report["totals"]["requests"].as_u64().unwrap() > 100);
    assert_eq!(forwarded(), before);

    for (more, refusal) in [("", "needs every node as a --target"), (" --ratio incr:1", "does not pick the keys of incr")] {
        let line = format!("run --target 127.0.0.1:{} --ring_aware{more}", first.port);
        let output = Command::new(env!("CARGO_BIN_EXE_loadgen")).args(line.split(' ')).output().unwrap();
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(refusal), "{line}");
    }
}

#[test]
fn seven_of_eight_sets_cross_and_no_connection_moves() {
    let node = Node::start();
    run(node.port, "--crossing 7/8 --ratio set:1 --no_load");
    let [sets, crossed, moved] = ["sets", "crossed", "moved"].map(|name| over_cores(node.port, name));
    // Each of the 6 connections is less than one key behind its share.
    assert!(sets > 100 && crossed.abs_diff(sets * 7 / 8) <= 6 && moved == 0, "{sets} sets, {crossed} crossed, {moved} moved");
}

#[test]
fn a_password_is_given_in_each_protocol_that_has_a_login() {
    let path = std::env::temp_dir().join(format!("loadgen-users-{}", std::process::id()));
    let mut file = std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path).unwrap();
    file.write_all(b"ada:sesame\n").unwrap();
    let node = format!("{} --ip 127.0.0.1 --cores 1 --admin_port 0 --port {{port}} -Y {}", program().display(), path.display());
    let compare = |more: &[&str], protocols: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
        command.args("compare --keys 100 --connections 2 --duration 0.05 --warm_up 0.01 --rounds 1".split(' ')).args(more);
        let output = command.arg("--").args(protocols.iter().map(|name| format!("{name}:{node}"))).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    let (code, said) = compare(&["--password_file", path.to_str().unwrap()], &["text", "meta", "binary", "resp"]);
    assert_eq!(code, Some(0), "{said}");
    let (code, said) = compare(&[], &["resp"]);
    assert_eq!(code, Some(4), "{said}");
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn values_over_http_are_those_that_were_stored() {
    let node = Node::start();
    // A wrong value ends the run with an error.
    for options in ["--depth 4 --multi_get 5 --ratio get:6,set:2,delete:1,cas:1", "--no_load --value_size 20k --keys 200"] {
        let report = run(node.port, &format!("--protocol http {options}"));
        assert!(report["totals"]["requests"].as_u64().unwrap() > 100, "{options}");
    }
}

/// Every command that RESP alone has, and what it is about.
const OF_RESP: &str = "get:1,mset:1,hget:1,hset:1,sadd:1,lpush:1,lpop:1,lrange:1,zadd:1,zrangebyscore:1";

#[test]
fn collections_answer_what_was_done_to_them() {
    let node = Node::start();
    // The second run finds what the first one left, and does not know it.
    for options in ["--depth 4 --audit", "--depth 16 --no_load --misses allowed", "--keys 50 --churn 100"] {
        let report = run(node.port, &format!("--protocol resp --ratio {OF_RESP} {options}"));
        let of = |name: &str| report["commands"].as_array().unwrap().iter().any(|found| found["name"] == name);
        let missing: Vec<&str> = OF_RESP.split(":1").map(|name| name.trim_matches(',')).filter(|name| !of(name)).collect();
        assert_eq!(missing, [""], "{options}");
        assert_eq!(report["faults"], serde_json::json!({}), "{options}");
    }
}

/// Passes bytes on between a client and a node. In some of the answers, the last byte before the last line end is another one.
fn liar(node: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let pass = |mut from: TcpStream, mut to: TcpStream, lies: bool| {
        let mut buffer = vec![0; 1 << 16];
        for number in 1.. {
            let Ok(length @ 1..) = from.read(&mut buffer) else { break };
            if lies && number > 300 && number % 10 == 0 && length >= 4 {
                buffer[length - 3] ^= 1;
            }
            if to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(std::net::Shutdown::Both);
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", node)).unwrap();
            let (back, forth) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || pass(forth, server, false));
            std::thread::spawn(move || pass(back, client, true));
        }
    });
    port
}

/// Symptom: a key that a Redis server lost was never a fault. Cause: its evictions were asked for by `stats`. Cure: INFO, which is all that
/// this port answers.
#[test]
fn a_wrong_answer_of_a_collection_is_caught() {
    let node = Node::start();
    for (ratio, fault) in [
        ("hget:1,hset:1", "torn"),
        ("get:1,mset:1", "torn"),
        ("lpush:1", "unexpected"),
        ("lpush:1,lpop:1", "unexpected"),
        ("lrange:1", "unexpected"),
        ("zrangebyscore:1", "unexpected"),
        ("sadd:1", "lost"),
        ("zadd:1", "lost"),
    ] {
        let ask = |seconds: f64| {
            let line = format!(
                "run --target 127.0.0.1:{} --protocol resp --ratio {ratio} --connections 2 --keys 200 --duration {seconds} --warm_up 0.1",
                liar(node.port + 3)
            );
            let output =
                Command::new(env!("CARGO_BIN_EXE_loadgen")).args(line.split_whitespace()).output().expect("loadgen runs");
            (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
        };
        // On a busy machine half a second may be over before the first lie.
        let mut told = (None, String::new());
        let is_caught = [0.5, 2.0, 8.0].into_iter().any(|seconds| {
            told = ask(seconds);
            told.0 == Some(1) && told.1.contains(&format!("FAULT {fault}"))
        });
        assert!(is_caught, "{ratio}: {}", told.1);
    }
}

/// Symptom: a server that refused all stores was the fastest of a comparison. Cause: a refusal counted as an answer, and the load was not
/// looked at. Cure: its column is INVALID, in every row that uses those keys, and has no ratio.
#[test]
fn a_comparison_with_a_server_that_refuses_is_invalid() {
    let good = format!("{} --ip 127.0.0.1 --cores 1 --admin_port 0 --port {{port}}", program().display());
    let line = "compare --keys 100 --value_size 2k --ratio get:1 --connections 2 --duration 0.2 --warm_up 0.05 --rounds 1 --over depth=1,2 --";
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    let output =
        command.args(line.split(' ')).arg(format!("{good} --max_item_size 1k")).arg(good).output().expect("loadgen runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(4), "{text}");
    assert_eq!(text.matches("INVALID for pbcache: 100.0 % of the requests of the load were refused").count(), 2, "{text}");
    assert!(text.contains("\nrefused, %") && text.ends_with("INVALID\n"), "{text}");
}

#[test]
fn both_sides_count_the_same() {
    let node = Node::start();
    // The first run stores the keys, which the second one's client does not count.
    run(node.port, "");
    let report = run(node.port, "--no_load --warm_up 0.000001 --depth 4 --ratio get:8,set:2");
    for (command, name) in [("get", "cmd_get"), ("set", "cmd_set")] {
        let counted = report["commands"].as_array().unwrap().iter().find(|found| found["name"] == command).unwrap();
        let client = counted["quantiles"]["count"].as_f64().unwrap();
        let server = report["server_growth"][0][name].as_f64().unwrap();
        // Requests in flight at the end of the run count for the server alone: 4 on each of 6 connections.
        assert!(client <= server && server <= client + 100.0, "{command}: client {client}, server {server}");
    }
}

/// Reads of 400 objects once each, and between them of 20 others again and again, as `NAME.trace` holds them.
fn trace(folder: &Path) -> PathBuf {
    let path = folder.join("hot.trace");
    let numbers = (0..400u32).flat_map(|cold| [1000 + cold % 20, 5000 + cold]);
    std::fs::write(&path, numbers.flat_map(u32::to_be_bytes).collect::<Vec<u8>>()).unwrap();
    path
}

/// Runs `loadgen misses` with one node of ours; gives its exit code and what it said and wrote.
fn misses(name: &str, more: &str, node_options: &str) -> (Option<i32>, String, Value) {
    let folder = std::env::temp_dir().join(format!("loadgen-misses-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let (trace, node) = (trace(&folder), program());
    let server = format!("{} --ip 127.0.0.1 --cores 1 --port {{port}} --memory_size {{mib}} {node_options}", node.display());
    let at = folder.display();
    // The code of a test build takes up to 30 MiB, as the page cache has it, and a node at least 8 more.
    let line = format!(
        "misses --trace {} --memory 48 --shares 15,40 {more} --json {at}/json --csv {at}/csv --svg {at}",
        trace.display()
    );
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    let output = command.args(line.split_whitespace()).args(["--", &server]).output().expect("loadgen runs");
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let read =
        |name: &str| std::fs::read_to_string(folder.join(name)).unwrap_or_else(|error| panic!("{name}: {error}\n{said}"));
    assert_eq!(read("csv").lines().count(), 1 + 2, "{said}");
    assert!(read("hot.svg").contains("misses per read</text>"), "{said}");
    let value = serde_json::from_str(&read("json")).expect("JSON");
    std::fs::remove_dir_all(&folder).unwrap();
    (output.status.code(), said, value)
}

#[test]
fn miss_ratios_lie_between_what_every_cache_misses_and_what_must_not_be_missed() {
    for more in ["", "--values --spread 20"] {
        let (code, said, value) = misses(if more.is_empty() { "plain" } else { "values" }, more, "");
        assert_eq!(code, Some(0), "{said}");
        let curve = &value["traces"][0];
        let first = curve["first_reads"].as_f64().unwrap();
        assert_eq!((&curve["reads"], &curve["objects"], first), (&800.into(), &420.into(), 420.0 / 800.0));
        for (point, share) in curve["points"].as_array().unwrap().iter().zip([15.0, 40.0]) {
            assert_eq!(point["share"], share);
            // The 20 objects are a twentieth of all.
            assert_eq!(point["lru"].as_f64().unwrap(), first, "{said}");
            let server = &point["servers"][0];
            let (misses, resident) = (server["misses"].as_f64().unwrap(), server["resident_mib"].as_f64().unwrap());
            assert!(misses >= first && (share < 40.0 || misses <= first + 0.01), "{misses} of {first}: {said}");
            // A node maps its code as it runs it, so two runs have differed by 6.5 MiB. Without a calibration, the excess is above 15 MiB.
            assert!((resident - 48.0).abs() <= 12.0 && server["refused"] == 0, "{said}");
        }
    }
}

#[test]
fn a_store_that_is_refused_is_told() {
    let (code, said, value) = misses("refused", "", "--max_item_size 100k");
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("pbcache refused ") && said.contains(" stores: SERVER_ERROR object too large"), "{said}");
    let server = &value["traces"][0]["points"][0]["servers"][0];
    assert!(server["refused"] == 800 && server["misses"] == 1.0, "{server}");
}

/// A trial of `table` with the node alone, and the folder that it writes to.
fn table(name: &str, more: &str) -> (Command, PathBuf) {
    let folder = std::env::temp_dir().join(format!("loadgen-table-{name}-{}", std::process::id()));
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    command.args(format!("table --shrink 100 --rounds 2 --warm_up 0.01 {more}").split_whitespace());
    command.arg("--pbcache").arg(program()).arg("--out").arg(&folder);
    (command, folder)
}

#[test]
fn a_table_has_a_figure_in_every_cell_of_the_chosen_sections() {
    let (mut command, folder) = table("whole", "--duration 0.02 --sections small,protocols,ring");
    let output = command.output().expect("loadgen runs");
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    let read = |name: &str| std::fs::read_to_string(folder.join(name)).expect(name);
    let page = read("table.md");
    for part in ["| get and set | 1 / 16 / 100 | ", "| RESP | HTTP |", "(performance-small.svg)", "--pbcache pbcache\n"] {
        assert!(page.contains(part), "`{part}` is not in {page}");
    }
    assert!(!page.contains("invalid") && !page.contains("## Memory"), "{page}");
    assert_eq!(read("performance-small.svg").matches("<circle").count(), 3);
    let figures: Value = serde_json::from_str(&read("table.json")).expect("JSON");
    let cpu = |cell: usize, round: usize| {
        figures["sections"][2]["rows"][1]["cells"][cell]["samples"][round]["server_cpu_us"].as_f64().expect("a sample")
    };
    let two_copies = f64::max(cpu(2, 0) / cpu(0, 0), cpu(2, 1) / cpu(0, 1));
    assert!(page.ends_with(&format!(" / {two_copies:.2} |\n")), "{two_copies}: {page}");
    std::fs::remove_dir_all(&folder).unwrap();
}

#[test]
fn a_table_measures_scripts_streams_tls_and_rights() {
    let (mut command, folder) = table("guarded", "--duration 0.02 --sections scripts,tls,rights");
    let temporary = folder.join("temporary");
    std::fs::create_dir_all(&temporary).unwrap();
    let output = command.env("TMPDIR", &temporary).output().expect("loadgen runs");
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    let page = std::fs::read_to_string(folder.join("table.md")).unwrap();
    for part in ["| EVALSHA that frees a lock | 1 / 16 / 100 | ", "| TLS ÷ plain |", "| with rights on one prefix |"] {
        assert!(page.contains(part), "`{part}` is not in {page}");
    }
    assert_eq!(std::fs::read_dir(&temporary).unwrap().count(), 0, "the key and the password are removed");
    std::fs::remove_dir_all(&folder).unwrap();
}

#[test]
fn a_table_measures_several_cores() {
    let (mut command, folder) = table("cores", "--duration 0.02 --cores 2 --sections io_threads,long_gets,crossing");
    let output = command.output().expect("loadgen runs");
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    let page = std::fs::read_to_string(folder.join("table.md")).unwrap();
    for part in ["| 2 cores, GET and SET | 1 / 16 / 100 | pbcache | ", "| 2 cores, get 1 MiB | 1 / 4 | ", "| 7 of 8 cross |"] {
        assert!(page.contains(part), "`{part}` is not in {page}");
    }
    let figures: Value = serde_json::from_str(&std::fs::read_to_string(folder.join("table.json")).unwrap()).expect("JSON");
    let sample = &figures["sections"][2]["rows"][0]["cells"][0]["samples"][0];
    // With 1 in flight, each request takes a send. Through the shard ports, both cores have a connection.
    assert!(sample["submissions"].as_f64() > Some(0.9) && sample["busiest_share"].as_f64() < Some(1.0), "{sample}");
    std::fs::remove_dir_all(&folder).unwrap();
}

#[test]
fn an_interrupted_table_ends_its_servers_and_writes_its_page() {
    let (mut command, folder) = table("interrupted", "--duration 60 --sections protocols");
    let mut child = command.stderr(Stdio::piped()).spawn().expect("loadgen runs");
    // Once progress is shown, every child is a server.
    child.stderr.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let server = loop {
        assert!(child.try_wait().unwrap().is_none(), "loadgen ended by itself");
        let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", child.id())).unwrap();
        if let Some(server) = children.split_whitespace().next() {
            break Path::new("/proc").join(server);
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    };
    assert!(Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap().success());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(!server.exists() && folder.join("table.md").exists());
    std::fs::remove_dir_all(&folder).unwrap();
}

#[test]
fn a_deep_pipeline_of_stores_is_not_diluted_with_reads() {
    let node = Node::start();
    let path = std::env::temp_dir().join(format!("loadgen-stores-{}.json", std::process::id()));
    let line = format!(
        "run --target 127.0.0.1:{} --keys 100 --ratio set:1 --connections 2 --depth 10 --duration 0.2 --warm_up 0.01 --json",
        node.port
    );
    let output = Command::new(env!("CARGO_BIN_EXE_loadgen")).args(line.split_whitespace()).arg(&path).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    let figures: Value = serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).expect("JSON");
    assert_eq!(figures["totals"]["hits"], 0);
    std::fs::remove_file(&path).unwrap();
}
