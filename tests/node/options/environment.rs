//! `PBCACHE_` variables: the program reads them, and the library does not.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use pbcache::node::options::table;
use support::node::{self, Node};
use support::ports::free_port;
use support::process::RunToEnd;

use super::manifests::log_of;
use crate::process::output_of;

/// The program with `NAME=value` pairs, whose names get the prefix. Its addresses come from the environment too.
fn program(port: u16, variables: &[&str], words: &str) -> Command {
    let mut command = Command::new(node::program());
    let port = format!("PORT={port}");
    for variable in ["IP=127.0.0.1", &port, "ADMIN_PORT=0", "CORES=1"].iter().chain(variables) {
        let (name, value) = variable.split_once('=').unwrap();
        command.env(format!("PBCACHE_{name}"), value);
    }
    command.args(words.split_whitespace()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[track_caller]
fn refusal(command: Command) -> String {
    let (code, _, errors) = output_of(command);
    assert_eq!(code, Some(2), "{errors}");
    errors.lines().last().unwrap().into()
}

fn write(name: &str, text: &str) -> String {
    let path = format!("{}/{name}-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, text).unwrap();
    path
}

#[test]
fn the_command_line_overrides_the_environment_and_both_override_the_file() {
    let file = write("layers", "memory_size 16\nconn_limit 16\nlisten_backlog 16\ndisable_cas\nip 127.0.0.2\n");
    let config = format!("CONFIG={file}");
    let variables = [
        &config,
        "MEMORY_SIZE=32Mi\n",
        "CONN_LIMIT=wrong",
        "LISTEN_BACKLOG=",
        "DISABLE_CAS=false",
        "DISABLE_EVICTIONS=true",
        "DISABLE_FLUSH_ALL=true",
        "EXTENDED=idle_timeout=5",
    ];
    let port = free_port();
    let server = Node::spawn(program(port, &variables, "-c 48 --disable_flush_all=false --idle_timeout 1m"), port);
    for (name, value) in [
        ("maxbytes", "33554432"),
        ("maxconns", "48"),
        ("tcp_backlog", "16"),
        ("cas_enabled", "yes"),
        ("evictions", "off"),
        ("flush_enabled", "yes"),
        ("idle_timeout", "60"),
    ] {
        assert_eq!(server.connect().stat("settings", name), value, "{name}");
    }
    assert!(std::net::TcpStream::connect(("127.0.0.2", port)).is_err(), "a list is replaced, not extended");
    std::fs::remove_file(file).unwrap();
}

#[test]
#[ignore = "slow"]
fn every_option_has_a_variable() {
    for row in table::ROWS.iter().filter(|row| row.name != "license") {
        let variable = format!("PBCACHE_{}", row.name.to_uppercase());
        let mut command = program(free_port(), &[], "");
        command.env(&variable, OsStr::from_bytes(b"\xff"));
        assert_eq!(refusal(command), format!("pbcache: {variable} is not valid UTF-8; set it in UTF-8."));
    }
}

#[test]
fn an_error_names_its_variable_and_no_secret() {
    for (variable, start) in [
        ("CORES=0", "PBCACHE_CORES: option --cores has the value '0'; expected 1 to 256."),
        ("DAEMON=maybe", "PBCACHE_DAEMON: option --daemon has the value 'maybe'"),
        ("IP=127.0.0.1,10.0.0", "PBCACHE_IP: option --ip has the value '10.0.0'"),
        ("MAX_ITEM_SIZE=99m", "PBCACHE_MAX_ITEM_SIZE: option --max_item_size is"),
        ("EXTENDED=nonsense", "PBCACHE_EXTENDED: option -o has no setting"),
        ("CONFIG=/no/such", "PBCACHE_CONFIG: --config /no/such cannot be read"),
        ("USERS_FILE=/no/such", "PBCACHE_USERS_FILE: --users_file /no/such cannot be read"),
        ("REDIS_CONFIG=hunter2", "PBCACHE_REDIS_CONFIG: option --redis_config needs NAME=VALUE"),
        ("REDIS_CONFIG=requirepass=hunter2", "PBCACHE_REDIS_CONFIG: "),
        ("UPSTREAM=a:=ftp://me:hunter2@127.0.0.1/", "PBCACHE_UPSTREAM: the upstream 'a:'"),
    ] {
        let sentence = refusal(program(free_port(), &[variable], ""));
        assert!(sentence.starts_with(&format!("pbcache: {start}")) && !sentence.contains("hunter2"), "{sentence}");
    }
    assert!(refusal(program(free_port(), &[], "--cores 0")).starts_with("pbcache: option --cores"));
    assert_eq!(output_of(program(free_port(), &["CORES=0"], "--help")).0, Some(0));
}

#[test]
fn the_variables_of_services_and_of_other_programs_are_skipped_in_silence() {
    let links = "PORT=tcp://10.0.0.1:11211 REDIS_PORT=tcp://10.0.0.2:6379 TLS_PORT=udp://10.0.0.3:1 SERVICE_HOST=10.0.0.1 \
                 SERVICE_PORT=11211 SERVICE_PORT_ADMIN=11280 PORT_11211_TCP=tcp://10.0.0.1:11211 PORT_11211_TCP_PORT=11211 \
                 PORT_11211_TCP_ADDR=10.0.0.1 PORT_11211_TCP_PROTO=tcp NAME=/web/pbcache ENV_PBCACHE_PORT=1";
    let others = "BIN COMMIT DATA ITEMS JOBS LAWS LICENSE OPTIONS PREVIOUS REQUESTS SCALE SEED SEEDS STARTED_AGAIN \
                  TEST_ALONE TRACES VALUE WRITE";
    let others: Vec<String> = others.split(' ').map(|name| format!("{name}=1")).collect();
    let variables: Vec<&str> = links.split(' ').chain(others.iter().map(String::as_str)).collect();
    let port = free_port();
    // With an address of its own, the node does not need the default port that it falls back to.
    let node = program(port, &variables, &format!("--ip 127.0.0.1:{port}"));
    let log = log_of(node, port, |server| server.connect().ask("mn\r\n", "MN\r\n"));
    assert!(!log.contains("PBCACHE_"), "{log}");
}

#[test]
fn a_variable_that_is_nearly_an_option_gets_a_warning_without_its_value() {
    let near = [
        ("MEMROY_SIZE", "MEMORY_SIZE"),
        ("MEMORYSIZE", "MEMORY_SIZE"),
        ("MEMORY", "MEMORY_SIZE"),
        ("CORE", "CORES"),
        ("RINGNODES", "RINGNODE"),
        ("DURABILITI", "DURABILITY"),
        ("THREADS", "CORES"),
        ("zone", "ZONE"),
        ("REQUIREPASS", "REQUIREPASS_FILE"),
        ("PASSWORD", "REQUIREPASS_FILE"),
        ("CLUSTER_SECRET", "CLUSTER_SECRET_FILE"),
    ];
    let port = free_port();
    let mut node = program(port, &[], "");
    node.envs(near.map(|(name, _)| (format!("PBCACHE_{name}"), "hunter2")));
    let log = log_of(node, port, |_| ());
    for (name, meant) in near {
        let warning = format!("PBCACHE_{name} is not an option, and has no effect; did you mean PBCACHE_{meant}?");
        assert_eq!(log.matches(&warning).count(), 1, "{name}: {log}");
    }
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn the_ring_command_shares_the_nodes_name_and_secret() {
    let file = write("secret", "0123456789abcdef0123456789abcdef\n");
    let secret = format!("CLUSTER_SECRET_FILE={file}");
    let (port, variables) = (free_port(), [&secret, "CLUSTER_NAME=blue"]);
    let server = Node::spawn(program(port, &variables, ""), port);
    let status = |variables: &[&str], more: &str| {
        output_of(program(port, variables, &format!("ring status --node {} {more}", server.address()))).0
    };
    assert_eq!(status(&variables, ""), Some(0));
    assert_eq!(status(&variables[1..], ""), Some(2));
    assert_eq!(status(&variables, "--cluster_name green"), Some(2));
    std::fs::remove_file(file).unwrap();
}

#[test]
fn the_library_reads_no_variable() {
    if std::env::var_os("PBCACHE_CORES").is_some() {
        assert_eq!(super::parse("").map(|options| options.cores), Ok(super::CPUS as u16));
        return assert!(pbcache::node::options::Config::parse(["pbcache".to_string()], 1).is_ok());
    }
    let mut again = Command::new(std::env::current_exe().unwrap());
    again
        .args(["--exact", "--include-ignored", "options::environment::the_library_reads_no_variable"])
        .env("PBCACHE_CORES", "0");
    let said = String::from_utf8(again.run_to_end().stdout).unwrap();
    assert!(said.contains(" 1 passed;"), "{said}");
}
