//! Options as manifests and charts write them: durations, switches with values, an option and its value in one word.

use std::process::Command;

use pbcache::node::options::{Config, Options, Refusal, table};
use support::node::{Node, command, program};
use support::ports::free_port;
use support::process::RunToEnd;

use super::{CPUS, means, parse};

/// Starts a node, lets `look` ask it, stops it, and returns its log.
pub fn log_of(mut command: Command, port: u16, look: impl FnOnce(&Node)) -> String {
    let mut server = Node::launch(&mut command, port);
    let line = server.child.first_line();
    if !line.is_empty() {
        look(&server);
        server.signal(libc::SIGTERM);
    }
    let log = server.final_log();
    assert!(!line.is_empty(), "the node did not start: {log}");
    log
}

fn config(line: &str) -> Result<Config, Refusal> {
    Config::parse(format!("pbcache {line}").split_whitespace().map(String::from), CPUS)
}

#[test]
fn every_duration_takes_units() {
    for (unit, count) in [("SECONDS", 2), ("MILLISECONDS", 2000)] {
        for row in table::ROWS.iter().filter(|row| row.value() == unit) {
            let with = |value: &str| config(&format!("--data_dir /x --durability snapshot --{} {value}", row.name));
            let plain = with(&count.to_string()).unwrap();
            for value in ["2s", "2000ms", "0h0m1s1000ms"] {
                assert_eq!(with(value).as_ref(), Ok(&plain), "{} {value}", row.name);
            }
            for value in ["s", "1m5", "1.5s", "-1s", "1M", "1ms1é", "18446744073709551615s", "99999999999999999999s"] {
                assert!(matches!(with(value), Err(Refusal::Wrong(_))), "{} {value}", row.name);
            }
        }
    }
    means("--drain_delay 1h --removal_after 2d", |options| (options.drain_delay_s, options.removal_after_s) = (3600, 172_800));
    means("--slow_ms 1m", |options| options.slow_ms = 60_000);
    means("-o idle_timeout=5m", |options| options.idle_timeout_s = 300);
    assert!(parse("--drain_delay 1h1ms").is_err() && parse("--conn_limit 5s").is_err());
}

#[test]
fn a_part_of_a_second_is_rounded_up_and_never_means_never() {
    for (text, seconds) in [("0ms", 0), ("1ms", 1), ("500ms", 1), ("1000ms", 1), ("1001ms", 2)] {
        means(&format!("--idle_timeout {text}"), |options| options.idle_timeout_s = seconds);
    }
}

#[test]
fn every_switch_takes_true_and_false_and_the_last_one_counts() {
    for name in table::ROWS.iter().filter(|row| row.value().is_empty()).map(|row| row.name) {
        assert_ne!(config(&format!("--{name}")), config(""), "{name}");
        for on in [format!("--{name}=true"), format!("--{name}=false --{name}")] {
            assert_eq!(config(&on), config(&format!("--{name}")), "{on}");
        }
        for off in [format!("--{name}=false"), format!("--{name} --{name}=False")] {
            assert_eq!(config(&off), config(""), "{off}");
        }
    }
    means("-vdv --daemon=no --verbose=2", |options| options.verbosity = 4);
    assert_eq!(config("--http=false --http_max_age=true --tls false"), config("--http off --http_max_age on --tls off"));
}

#[test]
fn an_option_and_its_value_may_be_one_word() {
    let words = |words: &[&str]| Options::parse(words.iter().map(|word| word.to_string()), CPUS);
    let joined = ["-m 64", "-I  5m ", "--port 1", "-vc 9", "--daemon true", "-o idle_timeout=5"];
    assert_eq!(words(&joined), Ok(parse("-m 64 -I 5m -p 1 -v -c 9 -d --idle_timeout 5").unwrap()));
    for given in [&["--pidfile", "-m 64"][..], &["-vP", "-m 64"], &["--pidfile=-m 64"], &["-v", "-P-m 64"], &["-P -m 64"]] {
        let options = words(&[&["pbcache"], given].concat()).unwrap();
        assert_eq!((options.pidfile, options.memory_mb), (Some("-m 64".into()), 100), "a value stays whole: {given:?}");
    }
    assert_eq!(words(&["pbcache", "-D "]).unwrap().delimiter, ' ');
    assert!(words(&["-m 64 -c 9"]).is_err());
}

/// Symptom: the arguments of Loki's chart were refused with "has the value ' 8192'". Cause: each option is one word with its value, which
/// memcached's `atoi` accepts. Cure: such words are split.
#[test]
fn the_command_lines_of_loki_and_bitnami_start_a_node() {
    let file = format!("{}/bitnami-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let keep = format!("-e{file}");
    let loki = ["-m 8192", "--extended=modern,track_sizes", "-I 5m", "-c 16384", "-v", "-u 11211"];
    let bitnami = ["memcached", "-u", "root", "-p", "11211", "-v", "-m", "8192", "-c", "16384", "-t", "2", "-I", "5m", &keep];
    for words in [&loki[..], &bitnami] {
        let port = free_port();
        let mut node = Command::new(program());
        node.args(words).args(command(port, &[]).get_args());
        node.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
        log_of(node, port, |server| {
            let settings = ["maxbytes", "item_size_max", "maxconns"].map(|name| server.connect().stat("settings", name));
            assert_eq!(settings, [8u64 << 30, 5 << 20, 16384].map(|number| number.to_string()), "{words:?}");
            let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
            assert!(words != loki || !status.contains("\nUid:\t0\t"), "{status}");
        });
    }
    std::fs::remove_file(file).unwrap();
}

#[test]
fn a_leading_name_of_a_program_is_skipped() {
    let output = |words: &[&str]| Command::new(program()).args(words).run_to_end();
    for name in ["memcached", "pbcache", "/usr/bin/memcached"] {
        assert_eq!(output(&[name, "-V"]), output(&["-V"]), "{name}");
    }
    assert_eq!(output(&["pbcache", "ring", "--help"]), output(&["ring", "--help"]));
    let errors = output(&["--config=/no/such/pbcache", "--ip", "127.0.0.1"]).stderr;
    assert!(errors.starts_with(b"pbcache: --config /no/such/pbcache cannot be read"), "an option is no program");
}
