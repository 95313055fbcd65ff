//! Which input chooses Redis' defaults, and what its directives mean.

use pbcache::node::options::{Config, Options, Refusal};
use support::node::Node;
use support::process::Process;
use support::redis::Value;
use support::redis_server::{RedisServer, Release};
use support::wait::until;

use super::Site;

/// The options of a command line in which FILE has this text. Nothing is started.
fn parse(line: &str, text: &str) -> Result<Options, String> {
    let site = Site::new();
    site.write("redis.conf", text);
    let path = site.path("redis.conf").display().to_string();
    let words = ["pbcache"].into_iter().chain(line.split(' ')).map(|word| word.replace("FILE", &path).replace("''", ""));
    let config = Config::parse(words, 2);
    config.map(|config| config.options).map_err(|(Refusal::Wrong(text) | Refusal::Print(text))| text.replace(&path, "FILE"))
}

#[test]
fn only_words_that_were_refused_before_choose_redis_defaults() {
    let has_them = |line, text| {
        let options = parse(line, text).unwrap();
        assert_eq!(options.evictions_disabled, options.conn_limit == 10_000, "{line}");
        options.evictions_disabled
    };
    for line in ["redis-server", "/usr/bin/valkey-server", "FILE", "redis-server FILE", "--save ''", "--daemonize no"] {
        assert!(has_them(line, "port 7000"), "{line}");
    }
    for text in ["MAXMEMORY 1gb", "port 1\nuser ada on", "cores = 1\nhz 10"] {
        assert!(has_them("--config FILE", text), "{text}");
    }
    for line in ["--port 6379", "--daemonize", "--daemonize=no", "--user me -v", "--aclfile a --databases 2", "--note --bind"] {
        assert!(!has_them(line, ""), "{line}");
    }
    assert!(!has_them("--config FILE", "port 7000\ndaemonize yes\nlogfile /a\nuser me # a comment\npidfile /b"));
    assert!(!has_them("FILE", "memory_size = 1g"));
    assert!(Options::parse(["--maxmemory".into(), "1gb".into()], 1).is_err(), "`Options` cannot hold a password");
}

#[test]
fn the_defaults_are_those_of_redis() {
    let options = parse("redis-server", "").unwrap();
    assert_eq!(options.addresses[0].to_string(), "0.0.0.0:6379");
    assert_eq!(options.memory_mb, parse("-m 75%", "").unwrap().memory_mb);
    assert_eq!(options.data_dir, Some("dump.pbcache".into()));
    assert_eq!(parse("--save ''", "").unwrap().data_dir, None);
    assert_eq!(parse("--maxmemory 1gb", "").unwrap().item_bytes_max, 256 << 20);
    assert_eq!(parse("--maxmemory 16gb", "").unwrap().item_bytes_max >> 20, 512);
    assert_eq!(parse("--maxmemory 16gb --proto-max-bulk-len 2gb", "").unwrap().item_bytes_max >> 20, 512);
    assert_eq!(parse("--maxmemory 16gb --redundancy 2", "").unwrap().item_bytes_max, 128 << 20);
    assert_eq!(parse("--maxmemory 64mb", "").unwrap().item_bytes_max, 16 << 20);
    assert_eq!(parse("--maxmemory 1gb --proto-max-bulk-len 2mb", "").unwrap().item_bytes_max, 2 << 20);
}

#[test]
fn flags_override_the_file_and_our_own_options_override_both() {
    let text = "port 7000\nmaxmemory 1g\nmaxclients 5\nbind 127.0.0.2\ntimeout 9\nzone = a";
    let options = parse("FILE", text).unwrap();
    assert_eq!((options.memory_mb, options.conn_limit, options.idle_timeout_s), (954, 5, 9));
    assert_eq!(options.zone.as_deref(), Some("a"));
    let options = parse("FILE -m 64 --maxmemory 2gb --bind 127.0.0.3 -127.0.0.4 -v --maxclients=6 --port 7001", text).unwrap();
    assert_eq!((options.memory_mb, options.conn_limit, options.verbosity), (64, 6, 1));
    assert_eq!(options.addresses, ["127.0.0.3:7001".parse().unwrap(), "127.0.0.4:7001".parse().unwrap()]);
    let site = Site::new();
    let mut command = site.command("--maxmemory 32mb --maxmemory-policy allkeys-lru --save ''");
    command.env("PBCACHE_MEMORY_SIZE", "16");
    let _server = Node::spawn(command, site.port);
    let answer = site.connect().ask("CONFIG GET maxmemory; CONFIG GET maxmemory-policy");
    assert_eq!(answer, "maxmemory 16777216; maxmemory-policy allkeys-lru");
}

#[test]
fn port_0_opens_no_port_and_passwords_close_the_admin_listener() {
    let options = parse("FILE", "port 0\nunixsocket /a/s\nunixsocketperm 770").unwrap();
    assert_eq!((options.addresses, options.unix_mask, options.admin.address.port()), (Vec::new(), 0o770, 0));
    assert_eq!(parse("--bind '' --unixsocket /a/s", "").unwrap().addresses, []);
    assert!(parse("--port 0 --unixsocket /a/s --redis_port 7000", "").unwrap_err().contains("turns TCP off"));
    assert!(parse("redis-server --port 0", "").unwrap_err().contains("there is no unixsocket"));
    assert_eq!(parse("--requirepass x", "").unwrap().admin.address.port(), 0);
    assert_eq!(parse("--requirepass x --admin_port 7000", "").unwrap().admin.address.port(), 7000);
    assert_eq!(parse("--hz 10", "").unwrap().admin.address.port(), 11280);
}

#[test]
fn a_directive_that_cannot_be_honoured_is_refused_with_its_line_and_a_remedy() {
    let site = Site::new();
    for (line, remedy) in [
        ("replicaof 127.0.0.1 1", "--follow"),
        ("loadmodule /a/b.so hunter2", "remove the line"),
        ("rename-command CONFIG hunter2", "-flushall"),
        ("cluster-enabled yes", "--redis_cluster even"),
        ("min-replicas-to-write 1", "--redundancy"),
        ("maxmemory-policy sometimes", "allkeys-lru"),
        ("maxmemory lots", "kb, mb or gb"),
        ("maxmemroy 1gb", "did you mean maxmemory?"),
        ("requirepass hunter2 # mine", "it takes one value"),
        ("requirepass \"hunter2", "quotes are not balanced"),
        ("user ada on hunter2", "write rules that Redis 7.2 knows"),
        ("user ada", "user = NAME"),
        ("databases 0", "1 to 112"),
        ("dir no/such", "is no folder"),
        ("include none.conf", "none.conf cannot be read"),
        ("include redis.conf", "let none include itself"),
        ("save 60", "Invalid save parameters"),
    ] {
        site.write("redis.conf", &format!("hz 10\n\n{line}\n"));
        let error = site.refusal("--config redis.conf");
        assert!(error.contains("redis.conf, line 3: ") && error.contains(remedy) && !error.contains("hunter2"), "{error}");
    }
    assert!(site.refusal("--maxmemroy 1gb").ends_with("did you mean --maxmemory?"));
}

#[test]
fn quotes_includes_and_save_lines_are_read_as_redis_reads_them() {
    let text = "save 900 1\ninclude conf.d/*.conf\ninclude nothing/*.conf\nsave \"7 8\"\n  RequirePass a#\"b \\x41\\\"“\\n\"\n";
    let included = [("conf.d/2.conf", "save 5 6\nmaxmemory 20m"), ("conf.d/1.conf", "save ''\nsave 3 4\nmaxmemory 1gb")];
    let site = Site::new();
    for (name, text) in included.into_iter().chain([("redis.conf", text)]) {
        site.write(name, text);
    }
    let _server = site.start("--config redis.conf");
    let mut client = site.connect();
    assert_eq!(client.call(&["AUTH", "a#b A\"“\n"]), "OK");
    assert_eq!(client.ask("CONFIG GET save; CONFIG GET maxmemory"), "save 3 4 5 6 7 8; maxmemory 20971520");
}

/// Every directive that a server has, with its value, and the file that the server writes itself.
#[test]
#[ignore = "needs redis-server"]
fn the_files_of_the_real_servers_start_a_node_with_one_warning() {
    for release in Release::ALL {
        let (Some(program), Some(real)) = (release.program(), RedisServer::start(release, &[])) else { continue };
        let site = Site::new();
        let pairs = real.connect().value(&[b"CONFIG", b"GET", b"*"]).into_list();
        let text = |value: &Value| String::from_utf8_lossy(value.bytes()).into_owned();
        let lines = pairs.chunks(2).map(|pair| format!("{} {:?}\n", text(&pair[0]), text(&pair[1])));
        site.write("all.conf", &lines.collect::<String>());
        let log = site.path("node.log");
        let server = site.start(&format!("--config all.conf --maxmemory 4gb --logfile {}", log.display()));
        assert_eq!(site.connect().ask("CONFIG GET maxmemory-policy"), "maxmemory-policy noeviction");
        until(|| site.read("node.log").contains("started release"));
        assert_eq!(site.read("node.log").matches("have no effect").count(), 1, "{release:?}");
        drop(server);

        // A new port: the kernel frees that of a killed node a moment later.
        let site = Site::new();
        site.write("redis.conf", &format!("bind 127.0.0.1\nport {}\nlogfile real.log\n", site.port));
        let child = Process::spawn(std::process::Command::new(program).arg("./redis.conf").current_dir(site.folder.path()));
        let real = Node::new(child, site.port);
        until(|| std::net::TcpStream::connect(real.address()).is_ok());
        let orders = "CONFIG SET slowlog-max-len 7 requirepass pä\"ss; AUTH pä\"ss; ACL SETUSER ada on >pw ~a:* +@read (~b:* +set); CONFIG REWRITE";
        assert_eq!(site.connect().ask(orders), "OK; OK; OK; OK");
        drop(real);
        let _server = site.start("--config redis.conf");
        let answers = site.connect().ask("AUTH pä\"ss; CONFIG GET slowlog-max-len; AUTH ada pw; SET b:1 v; GET a:1");
        assert_eq!(answers, "OK; slowlog-max-len 7; OK; OK; nil", "{release:?}");
    }
}

#[test]
fn every_setting_of_config_is_a_directive() {
    let site = Site::new();
    let _server = site.start("--save ''");
    for pair in site.connect().value(&[b"CONFIG", b"GET", b"*"]).into_list().chunks(2) {
        let name = String::from_utf8_lossy(pair[0].bytes());
        assert!(!parse(&format!("--{name} 1"), "").is_err_and(|error| error.contains("unknown")), "{name}");
    }
}

#[test]
fn the_forms_of_public_start_lines_are_taken() {
    for (words, question, expected) in [
        (&["--save", "\"\""][..], "CONFIG GET save", "save "),
        (&["--dbfilename", "", "--dir", "."], "SAVE", "OK"),
        (&["--databases", "1025", "--hz", "10"], "SELECT 111", "OK"),
        (&["--maxmemory-policy", "allkeys-lrm"], "CONFIG GET maxmemory-policy", "maxmemory-policy allkeys-lrm"),
        (&["--user default on >pw ~* +@all +host: +post"], "AUTH pw", "OK"),
        (&["-m", "64", ">>", "/var/log/memcached.log", "2>&1"], "PING", "PONG"),
    ] {
        let site = Site::new();
        let mut command = site.command("--slow_ms 10");
        command.args(words);
        let _server = support::node::Node::spawn(command, site.port);
        assert_eq!(site.connect().ask(question), expected, "{words:?}");
    }
}

#[test]
fn sasl_without_users_reads_the_file_of_memcacheds_variable() {
    let site = Site::new();
    site.write("passwords", "zulip@localhost:pw\n");
    let mut command = site.command("-S");
    command.env("MEMCACHED_SASL_PWDB", "passwords");
    let _server = support::node::Node::spawn(command, site.port);
    assert!(site.connect().ask("PING").starts_with("NOAUTH"));
    assert_eq!(site.connect().ask("AUTH zulip@localhost pw"), "OK");
}
