//! The command line as data: words in, options or one exact sentence out.
//!
//! Lives here: names, bounds, relations, help, the table in the manual. Not here: what a running node does with its options (`process`).

mod config;
mod environment;
mod flash;
pub mod manifests;

use std::net::SocketAddr;
use std::path::PathBuf;

use pbcache::call::databases::Properties;
use pbcache::cluster::Ack;
use pbcache::node::options::{Config, IoChoice, Options, Refusal, RingNode, table};
use pbcache::protocol::Protocols;

const CPUS: usize = 4;

fn parse(line: &str) -> Result<Options, Refusal> {
    let words = std::iter::once("pbcache").chain(line.split_whitespace());
    Options::parse(words.map(String::from), CPUS)
}

/// Asserts the meaning of a command line, as a change of the defaults.
#[track_caller]
fn means(line: &str, change: impl FnOnce(&mut Options)) {
    let mut wanted = parse("").unwrap();
    change(&mut wanted);
    assert_eq!(parse(line), Ok(wanted), "{line}");
}

#[track_caller]
fn refused(line: &str, sentence: &str) {
    assert_eq!(parse(line), Err(Refusal::Wrong(sentence.into())), "{line}");
}

fn socket(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

#[test]
fn nothing_given_means_the_defaults() {
    let options = parse("").unwrap();
    assert_eq!((options.cores, options.memory_mb, options.port), (CPUS as u16, 100, 11211));
    assert_eq!((options.buckets, options.redundancy, options.item_bytes_max), (10_000_000, 1, 1 << 20));
    assert_eq!((options.conn_limit, options.idle_timeout_s, options.listen_backlog), (1024, 0, 1024));
    assert_eq!(options.addresses, [socket("0.0.0.0:11211")]);
    assert_eq!((options.io, options.protocols, options.verbosity), (IoChoice::Auto, Protocols::Any, 0));
    assert_eq!((options.unix_mask, options.requests_per_event, options.delimiter), (0o700, 20, ':'));
    assert_eq!((options.shard_ports, options.unix_socket, options.user), (None, None, None));
    assert!(options.notices.is_empty() && options.ringnodes.is_empty() && options.joins.is_empty());
    for admitted in ["127.0.0.1", "10.1.2.3", "172.31.0.1", "192.168.1.1", "169.254.0.1", "::1", "fd00::1", "fe80::1"] {
        assert!(options.incoming.iter().any(|network| network.contains(&admitted.parse::<std::net::IpAddr>().unwrap())));
    }
    for stranger in ["8.8.8.8", "172.32.0.1", "2001:db8::1"] {
        assert!(!options.incoming.iter().any(|network| network.contains(&stranger.parse::<std::net::IpAddr>().unwrap())));
    }
}

#[test]
fn many_cpus_give_no_more_cores_than_memory_and_limits_allow() {
    let cores = |cpus, line: &str| {
        let words = std::iter::once("pbcache").chain(line.split_whitespace());
        Options::parse(words.map(String::from), cpus).unwrap().cores
    };
    assert_eq!(cores(0, ""), 1);
    assert_eq!(cores(128, ""), 100);
    assert_eq!(cores(512, "-m 4096"), 256);
    assert_eq!(cores(512, "-m 4096 -t 2"), 2);
}

#[test]
#[ignore = "slow"]
fn own_options_have_underscores_and_take_dashes() {
    for name in ["--memory_size", "--memory-size", "--memory_limit", "--memory-limit", "-m"] {
        means(&format!("{name} 256"), |options| options.memory_mb = 256);
        means(&format!("{name}=256"), |options| options.memory_mb = 256);
    }
    for row in table::ROWS {
        for name in std::iter::once(&row.name).chain(row.aliases) {
            let (line, dashed) = match row.takes {
                table::Takes::One(_) | table::Takes::Many(_) => {
                    (format!("--{name} ~"), format!("--{} ~", name.replace('_', "-")))
                }
                _ => (format!("--{name}"), format!("--{}", name.replace('_', "-"))),
            };
            assert_eq!(parse(&line), parse(&dashed), "{line}");
            let is_unknown = matches!(parse(&line), Err(Refusal::Wrong(text)) if text.contains("unknown"));
            assert!(!is_unknown, "{line}");
        }
    }
}

#[test]
fn options_of_the_node_are_read() {
    means("--cores 2", |options| options.cores = 2);
    means("--io io_uring", |options| options.io = IoChoice::Pump);
    means("--io streams", |options| options.io = IoChoice::Streams);
    means("--buckets 1000", |options| options.buckets = 1000);
    for name in ["--io", "--engine"] {
        means(&format!("{name} pump"), |options| options.io = IoChoice::Pump);
    }
    for name in ["--redundancy", "--redudancy"] {
        means(&format!("{name} 3 --ringnode a"), |options| {
            (options.redundancy, options.ringnodes) = (3, vec![node("a:11211", 1, "", None)]);
        });
    }
    means("--idle_timeout 60", |options| options.idle_timeout_s = 60);
    means("--slow_ms 5", |options| options.slow_ms = 5);
    means("--drain_delay 5", |options| options.drain_delay_s = 5);
    means("--shard_ports 12000", |options| options.shard_ports = Some(12000));
    means("--incoming_ip 10.0.0.0/8 --incoming_ip 1.2.3.4,fd00::/8", |options| {
        options.incoming = ["10.0.0.0/8", "1.2.3.4/32", "fd00::/8"].map(|text| text.parse().unwrap()).to_vec();
    });
    means("--ringnode a --ringnode b.example:11212,10.0.0.1,[::1]:5,::1", |options| {
        let address = ["a:11211", "b.example:11212", "10.0.0.1:11211", "[::1]:5", "[::1]:11211"];
        options.ringnodes = address.map(|address| node(address, 1, "", None)).to_vec();
    });
    means("--ringnode a/weight=3/zone=east,b/id=two", |options| {
        options.ringnodes = vec![node("a:11211", 3, "east", None), node("b:11211", 1, "", Some("two"))];
    });
    let means_in_ring = |line: &str, change: &dyn Fn(&mut Options)| {
        means(&format!("--ringnode a {line}"), |options| {
            options.ringnodes = vec![node("a:11211", 1, "", None)];
            change(options);
        });
    };
    means_in_ring("--advertise a.example:5", &|options| options.advertise = Some("a.example:5".into()));
    means_in_ring("--node_id n1 --weight 0 --zone z", &|options| {
        (options.node_id, options.weight, options.zone) = (Some("n1".into()), Some(0), Some("z".into()));
    });
    means_in_ring("--ack one", &|options| options.ack = Ack::One);
    means_in_ring("--handoff_memory 20 --handoff_window 60 --handoff_rate 0", &|options| {
        (options.handoff_percent, options.handoff_window_s, options.handoff_rate) = (20, 60, 0);
    });
    means_in_ring("--cluster_name c --cluster_secret_file /x", &|options| {
        (options.cluster_name, options.cluster_secret_file) = ("c".into(), Some("/x".into()));
    });
}

#[test]
fn memory_is_given_in_mb_or_with_a_unit() {
    for (text, mb) in
        [("64", 64), ("64m", 64), ("64M", 64), ("1g", 1024), ("2G", 2048), ("8192k", 8), ("9000k", 8), ("256g", 1 << 18)]
    {
        means(&format!("-t 2 --memory_size {text}"), |options| (options.cores, options.memory_mb) = (2, mb));
    }
    let allowed = "expected a whole number of MB, or with k, m, g or t, at most 16384g, or 1% to 100%.";
    for wrong in ["1p", "g", "1b", "1i", "0%", "101%", "7.5%", "%", "1,024", "1.5g", "16385g", "17592186044416g"] {
        refused(&format!("--memory_size {wrong}"), &format!("option --memory_size has the value '{wrong}'; {allowed}"));
    }
}

#[test]
fn what_a_ring_is_told_has_an_effect_or_a_sentence() {
    // A node that is alone may be joined by others, which ask it.
    means("--redundancy 3 --zone a", |options| (options.redundancy, options.zone) = (3, Some("a".into())));
    means("--join a,b:5 --join ::1 --data_dir /x", |options| {
        options.joins = ["a:11211", "b:5", "[::1]:11211"].map(String::from).to_vec();
        options.data_dir = Some("/x".into());
    });
    let both = "option --ringnode without --join makes a fixed ring, which has no use for --data_dir; add --join, or remove --data_dir.";
    refused("--ringnode a --data_dir /x", both);
    assert!(parse("--ringnode a --join b --data_dir /x").is_ok(), "the list is what the table begins with");
    means("--front --removal_after 0", |options| (options.weight, options.removal_after_s) = (Some(0), 0));
    means("--front --weight 0", |options| options.weight = Some(0));
    refused("--front --weight 2", "option --front means --weight 0, but another weight is given; remove one of them.");
    refused("--join a/weight=3", "option --join has the value 'a/weight=3'; expected HOST, HOST:PORT or [IPv6]:PORT.");
    refused("--redudancy 2 --redundancy 3 --ringnode a", "option --redundancy is given as 2 and as 3; give it once.");
    refused("--zone a --zone b --ringnode a", "option --zone is given as a and as b; give it once.");
    assert!(parse("--redudancy 2 --redundancy 2 --ringnode a").is_ok());
    assert!(parse("--zone a --ack one --buckets 5").unwrap().notices.is_empty());
}

fn node(address: &str, weight: u32, zone: &str, id: Option<&str>) -> RingNode {
    RingNode { address: address.into(), weight, zone: zone.into(), id: id.map(String::from) }
}

#[test]
fn databases_are_told_what_they_are_for() {
    let how = |is_together, is_kept| Properties { is_together, is_kept };
    means("--database 1=together,keep", |options| options.properties = vec![(1, how(true, true))]);
    means("--database 3=keep,1=together --database 1=keep,0=keep", |options| {
        options.properties = vec![(0, how(false, true)), (1, how(true, true)), (3, how(false, true))];
    });
    means("--databases 112 --database 111=together", |options| {
        (options.databases, options.properties) = (112, vec![(111, how(true, false))]);
    });
    for word in ["keep", "1", "1=", "=keep", "x=keep", "256=keep", "1=kept"] {
        let allowed = "a number below --databases with together, keep, ordered, pinned or prefix=TEXT: 1=together,keep";
        refused(&format!("--database {word}"), &format!("option --database has the value '{word}'; expected {allowed}."));
    }
    means("--database 0=keep,together", |options| options.properties = vec![(0, how(true, true))]);
    refused(
        "--databases 4 --database 4=keep",
        "option --database names database 4, and --databases 4 ends at 3; give a smaller number, or more databases.",
    );
}

#[test]
fn http_is_told_what_to_serve_and_its_names() {
    use pbcache::protocol::http::{Miss, Mode};
    means("--http readonly --http_miss 404", |options| {
        (options.http.mode, options.http.miss) = (Mode::ReadOnly, Miss::NotFound)
    });
    means("--http off", |options| options.http.mode = Mode::Off);
    means("--http_max_age on", |options| options.http.max_age = true);
    means("--http-host a.example,b.example --http_host c.example", |options| {
        options.http.hosts = ["a.example", "b.example", "c.example"].map(String::from).to_vec();
    });
    let options = parse("--ringnode a:1,[::1]:2/weight=3 --advertise b.example:4").unwrap();
    assert_eq!(options.http_rules().hosts, ["a", "[::1]", "b.example"]);
    for name in ["a.example:80", "http://a", "a/b", "a@b"] {
        assert!(parse(&format!("--http_host x,{name}")).is_err(), "{name}");
    }
}

#[test]
fn addresses_come_alone_in_lists_and_with_ports() {
    let listens = |line: &str, wanted: &[&str]| {
        let wanted: Vec<_> = wanted.iter().map(|text| socket(text)).collect();
        assert_eq!(parse(line).unwrap().addresses, wanted, "{line}");
    };
    listens("-p 5000", &["0.0.0.0:5000"]);
    listens("-l 127.0.0.1", &["127.0.0.1:11211"]);
    listens("--ip 127.0.0.1 --ip ::1 -p 5000", &["127.0.0.1:5000", "[::1]:5000"]);
    listens("--listen 127.0.0.1,[::1]:7,10.0.0.1:8", &["127.0.0.1:11211", "[::1]:7", "10.0.0.1:8"]);
    listens("-l [::]", &["[::]:11211"]);
    listens("-l localhost:9,*", &["127.0.0.1:9", "0.0.0.0:11211"]);
    listens("-l 127.0.0.1,127.0.0.1", &["127.0.0.1:11211"]);
    let allowed = "expected an IPv4 or IPv6 address, with an optional port: 10.0.0.1, 10.0.0.1:11212, [::1]:11212.";
    for wrong in ["300.0.0.1", "example.org", "127.0.0.1:70000", "proto[ascii]:127.0.0.1", "[::1", ","] {
        refused(&format!("-l {wrong}"), &format!("option --ip has the value '{wrong}'; {allowed}"));
    }
}

#[test]
fn a_unix_socket_turns_tcp_off_unless_tcp_is_asked_for() {
    let listens = |line: &str| parse(line).unwrap().addresses;
    assert_eq!(listens("-s /run/x"), []);
    assert_eq!(listens("--unix_socket /run/x -m 64"), []);
    assert_eq!(listens("-s /run/x -p 5000"), [socket("0.0.0.0:5000")]);
    assert_eq!(listens("-s /run/x -l ::1"), [socket("[::1]:11211")]);
    assert_eq!(listens("-s /run/x --shard_ports 5000"), [socket("0.0.0.0:11211")]);
    means("-s /run/x -a 777 -p 11211", |options| {
        options.unix_socket = Some(PathBuf::from("/run/x"));
        options.unix_mask = 0o777;
    });
}

#[test]
fn short_flags_of_memcached_mean_the_same() {
    means("-t 2 -m 64 -c 100 -I 2m -b 7", |options| {
        (options.cores, options.memory_mb, options.conn_limit) = (2, 64, 100);
        (options.item_bytes_max, options.listen_backlog) = (2 << 20, 7);
    });
    means("-M -C -F -X -W -A", |options| {
        (options.evictions_disabled, options.cas_disabled, options.flush_disabled) = (true, true, true);
        (options.dump_disabled, options.watch_disabled, options.shutdown_enabled) = (true, true, true);
    });
    means("-d -k -r -P /run/pid -u nobody", |options| {
        (options.daemon, options.lock_memory, options.core_dumps) = (true, true, true);
        (options.pidfile, options.user) = (Some(PathBuf::from("/run/pid")), Some("nobody".into()));
    });
    means("-B ascii", |options| options.protocols = Protocols::TextOnly);
    means("-B binary", |options| options.protocols = Protocols::BinaryOnly);
    means("-B auto -U 0", |_| ());
    means("--disable_tuning_hint", |options| options.tuning_hint_disabled = true);
    means("-v", |options| options.verbosity = 1);
    means("-vv", |options| options.verbosity = 2);
    means("-vvv", |options| options.verbosity = 3);
    means("-v -vv", |options| options.verbosity = 3);
    means("-p11211 -m100 -c1024", |_| ());
    means("-M -M", |options| options.evictions_disabled = true);
    means("-m 64 -m 128", |options| options.memory_mb = 128);
}

#[test]
fn long_forms_of_memcached_mean_the_same() {
    let twins = [
        ("-p 5000", "--port=5000"),
        ("-l ::1", "--listen=::1"),
        ("-m 99", "--memory-limit=99"),
        ("-c 99", "--conn-limit=99"),
        ("-t 3", "--threads=3"),
        ("-I 2m", "--max-item-size=2m"),
        ("-s /x", "--unix-socket=/x"),
        ("-a 777", "--unix-mask=777"),
        ("-b 9", "--listen-backlog=9"),
        ("-B ascii", "--protocol=ascii"),
        ("-M", "--disable-evictions"),
        ("-F", "--disable-flush-all"),
        ("-X", "--disable-dumping"),
        ("-W", "--disable-watch"),
        ("-A", "--enable-shutdown"),
        ("-C", "--disable-cas"),
        ("-R 5", "--max-reqs-per-event=5"),
        ("-P /x", "--pidfile=/x"),
        ("-d", "--daemon"),
        ("-U 0", "--udp-port=0"),
        ("-u nobody", "--user=nobody"),
        ("-k", "--lock-memory"),
        ("-r", "--enable-coredumps"),
        ("-v", "--verbose"),
        ("-o modern", "--extended=modern"),
        ("-n 64", "--slab-min-size=64"),
        ("-f 1.5", "--slab-growth-factor=1.5"),
        ("-L", "--enable-largepages"),
        ("-N 2", "--napi_ids=2"),
    ];
    for (short, long) in twins {
        assert_eq!(parse(short), parse(long), "{short}");
        assert!(parse(short).is_ok(), "{short}");
    }
}

#[test]
fn what_has_no_effect_is_accepted_and_told() {
    let noticed = |line: &str, notices: &[&str]| assert_eq!(parse(line).unwrap().notices, notices, "{line}");
    noticed(
        "-R 5 -n 64 -f 1.5 -L",
        &["--max_reqs_per_event", "--slab_min_size", "--slab_growth_factor", "--enable_largepages"],
    );
    noticed("-D / -N 2", &["--napi_ids"]);
    means("-D /", |options| (options.delimiter, options.detail) = ('/', true));
    noticed("-o modern,hashpower=20 -o no_lru_crawler", &["-o modern", "-o hashpower", "-o no_lru_crawler"]);
    noticed("-o slab_automove,slab_automove=2,track_sizes", &["-o slab_automove", "-o slab_automove", "-o track_sizes"]);
    means("-o idle_timeout=30", |options| options.idle_timeout_s = 30);
    means("-o idle_timeout=30 -o idle_timeout=40,", |options| options.idle_timeout_s = 40);
}

#[test]
fn start_lines_of_memcached_start_with_a_remark_where_they_mean_less_here() {
    let remarked = |line: &str, change: &dyn Fn(&mut Options), remark: &str| {
        means(line, |options| {
            change(options);
            options.remarks = vec![remark.into()];
        });
    };
    for given in ["0", "1", "7", "4096k"] {
        let mb = if given == "4096k" { "4" } else { given };
        let remark = format!("--memory_size is {mb} MB: raised to 8 MB, the minimum for --cores 4");
        remarked(&format!("-m {given}"), &|options| options.memory_mb = 8, &remark);
    }
    assert!(parse("-m 8").unwrap().remarks.is_empty());
    let change = |options: &mut Options| (options.cores, options.memory_mb) = (200, 200);
    remarked("-t 200 -m 100", &change, "--memory_size is 100 MB: raised to 200 MB, the minimum for --cores 200");
    remarked("-t 200", &change, "--memory_size is 100 MB: raised to 200 MB, the minimum for --cores 200");
    let remark = "UDP is not supported: --udp_port 11211 has no effect";
    remarked("-U 11211", &|_| (), remark);
    remarked("-U 11211 -p 11211", &|_| (), remark);
    remarked(
        "-U 11211 -p 0 -l 127.0.0.1:5000",
        &|options| {
            (options.port, options.addresses) = (0, vec![socket("127.0.0.1:5000")]);
        },
        remark,
    );
    let alone = "option --udp_port 11211 with --port 0 asks for UDP alone, which is not supported; give a --port.";
    refused("-U 11211 -p 0", alone);
    refused("-p 0 -U 11211 -l 127.0.0.1", alone);
    assert!(parse("-p 0 -U 0").is_ok());
    assert!(parse("-p 0 -U 11211 -s /run/x").is_ok());
    means("-b 100000", |options| options.listen_backlog = 100_000);
}

/// Every setting of `-o` in the sources of memcached 1.6, but those that are refused on purpose, as their documentation
/// writes them.
#[test]
fn every_setting_that_memcached_knows_is_accepted() {
    let settings = "maxconns_fast no_maxconns_fast hashpower=20 no_hashexpand hash_algorithm=xxh3 hash_algorithm=jenkins \
        hash_algorithm=murmur3 tail_repair_time=3600 lru_crawler no_lru_crawler lru_crawler_sleep=100 lru_crawler_tocrawl=0 \
        lru_maintainer no_lru_maintainer hot_lru_pct=20 warm_lru_pct=40 hot_max_factor=0.2 warm_max_factor=2.0 temporary_ttl=61 \
        idle_timeout=0 idle_timeout=604800 slab_reassign no_slab_reassign slab_automove slab_automove=0 slab_automove=2 \
        no_slab_automove slab_automove_ratio=0.8 slab_automove_window=30 slab_automove_freeratio=0.010 slab_chunk_max=512 \
        slab_sizes=100-200-300 track_sizes modern no_modern inline_ascii_resp no_inline_ascii_resp no_chunked_items drop_privileges \
        no_drop_privileges relaxed_privileges resp_obj_mem_limit resp_obj_mem_limit=100 read_buf_mem_limit=100 \
        watcher_logbuf_size=256 worker_logbuf_size=64 sock_cookie_id=7";
    for setting in settings.split_whitespace() {
        assert!(parse(&format!("-o {setting}")).is_ok(), "{setting}: {:?}", parse(&format!("-o {setting}")));
    }
    let all = settings.split_whitespace().collect::<Vec<_>>().join(",");
    assert!(parse(&format!("-o {all}")).is_ok());
}

#[test]
fn extended_settings_are_held_against_bounds_or_refused() {
    refused("-o idle_timeout", "option -o idle_timeout needs a value; expected 0 to 2147483647.");
    refused("-o idle_timeout=x", "option -o idle_timeout has the value 'x'; expected 0 to 2147483647.");
    refused("-o hashpower=99", "option -o hashpower has the value '99'; expected 12 to 32.");
    refused("-o hash_algorithm=md5", "option -o hash_algorithm has the value 'md5'; expected jenkins, murmur3 or xxh3.");
    refused("-o slab_automove_ratio=0", "option -o slab_automove_ratio has the value '0'; expected a number above 0.");
    refused(
        "-o proxy_config=/x",
        "option -o proxy_config is refused: there is no proxy; any node of a ring answers for every key.",
    );
    refused("-o nonsense", "option -o has no setting 'nonsense'; `memcached --help` lists the settings.");
}

#[test]
fn sasl_without_passwords_is_refused() {
    let parse = |line: &str| Config::parse(line.split(' ').map(String::from), CPUS).map(drop);
    let sentence = "option -S (--enable_sasl) needs passwords for SASL; give --users_file with lines of NAME:PASSWORD.";
    assert_eq!(parse("pbcache -S"), Err(Refusal::Wrong(sentence.into())));
    assert_eq!([parse("pbcache -S -Y users"), parse("pbcache -S --auth-file=users")], [Ok(()), Ok(())]);
}

#[test]
fn options_of_the_disk_need_a_config_and_fit_together() {
    let config = |line: &str| Config::parse(format!("pbcache {line}").split_whitespace().map(String::from), CPUS);
    assert_eq!(config("-m 8 --data_dir /x"), parse("-m 8 --data_dir /x").map(Config::from));
    refused(
        "-e /x",
        "option --memory_file is not part of `Options`; this program must use `Config::parse` and `Node::start_from`.",
    );
    let warm = config("-e /x --takeover /y").unwrap();
    assert_eq!((warm.memory_file(), warm.takeover()), (Some("/x".as_ref()), Some("/y".as_ref())));
    for more in ["--disk_size 150", "-m 8 --disk_size 32m", "--ringnode a", "--adopt --snapshot_every 5 --on_disk_error serve"]
    {
        assert!(config(&format!("--data_dir /x --durability always {more}")).is_ok(), "{more}");
    }
    for (line, end) in [
        ("--durability everysec", "needs a folder; give --data_dir."),
        ("--durability snapshot --data_dir=", "needs a folder; give --data_dir."),
        ("--durability yes", "expected none, snapshot, everysec or always."),
        ("--durability always --data_dir /x -e /y", "remove one of them."),
        ("--disk_size 149", "give at least 150."),
        ("-m 8 --disk_size 31", "give at least 32."),
        ("--data_dir /x --snapshot_every 5", "give --durability snapshot, everysec or always."),
        ("--data_dir /x --adopt", "give --durability snapshot, everysec or always."),
        ("--data_dir /x --data_dir /y", "give it once."),
        ("--memory_file=", "expected the path of a file."),
    ] {
        assert!(matches!(config(line), Err(Refusal::Wrong(sentence)) if sentence.ends_with(end)), "{line}: {:?}", config(line));
    }
}

#[test]
fn the_admin_listener_is_on_loopback_unless_there_is_a_token() {
    let admin = parse("").unwrap().admin;
    assert_eq!((admin.address, admin.port_given), (socket("127.0.0.1:11280"), false));
    assert!(admin.token_file.is_none() && !admin.shows_keys && admin.metrics_compat);
    means("--admin_port 0", |options| (options.admin.address, options.admin.port_given) = (socket("127.0.0.1:0"), true));
    means("--admin_ip ::1 --admin_port 80", |options| {
        (options.admin.address, options.admin.port_given) = (socket("[::1]:80"), true);
    });
    means("--admin_ip 0.0.0.0 --admin_token_file /x", |options| {
        (options.admin.address, options.admin.token_file) = (socket("0.0.0.0:11280"), Some(PathBuf::from("/x")));
    });
    means("--admin_keys --metrics_compat off", |options| {
        (options.admin.shows_keys, options.admin.metrics_compat) = (true, false);
    });
    let open =
        "option --admin_ip 10.0.0.1 is not loopback, and there is no --admin_token_file; give one, or listen on 127.0.0.1.";
    refused("--admin_ip 10.0.0.1", open);
    assert!(parse("--admin_ip 10.0.0.1 --admin_port 0").is_ok());
    let form = "an IPv4 or IPv6 address";
    refused("--admin_ip host", &format!("option --admin_ip has the value 'host'; expected {form}."));
    refused("--metrics_compat maybe", "option --metrics_compat has the value 'maybe'; expected on or off.");
}

#[test]
fn bounds_are_allowed_and_one_beyond_is_not() {
    let borders = [
        ("cores", "1", "256", "0", "257", "-m 256"),
        ("memory_size", "0", "16777216", "-1", "16777217", "-t 1 -I 1m"),
        ("port", "0", "65535", "-1", "65536", ""),
        ("shard_ports", "1", "65532", "0", "65536", "-t 4"),
        ("listen_backlog", "1", "2147483647", "0", "2147483648", ""),
        ("buckets", "1", "4294967295", "0", "4294967296", ""),
        ("redundancy", "1", "16", "0", "17", "--ringnode a"),
        ("weight", "0", "65535", "-1", "65536", ""),
        ("handoff_memory", "0", "50", "-1", "51", ""),
        ("handoff_window", "1", "604800", "0", "604801", ""),
        ("handoff_rate", "0", "10000000", "-1", "10000001", ""),
        ("conn_limit", "1", "1000000", "0", "1000001", ""),
        ("admin_port", "0", "65535", "-1", "65536", ""),
        ("slow_ms", "0", "60000", "-1", "60001", ""),
        ("drain_delay", "0", "3600", "-1", "3601", ""),
        ("idle_timeout", "0", "2147483647", "-1", "2147483648", ""),
        ("max_item_size", "1k", "1g", "1023", "1025m", "-m 2048"),
        ("max_item_size", "1024", "1073741824", "0", "1073741825", "-m 2048"),
        ("unix_mask", "000", "777", "8", "1000", ""),
        ("max_reqs_per_event", "1", "1000000", "0", "1000001", ""),
        ("slab_min_size", "1", "1048576", "0", "1048577", ""),
        ("slab_growth_factor", "1.01", "9", "1", "inf", ""),
    ];
    for (name, least, most, below, above, with) in borders {
        for inside in [least, most] {
            assert!(parse(&format!("{with} --{name} {inside}")).is_ok(), "{name} {inside}");
        }
        let allowed = table::find(name).allowed();
        for outside in [below, above, "x", "1x", "+5", "99999999999999999999"] {
            let sentence = format!("option --{name} has the value '{outside}'; expected {allowed}.");
            if (name, outside) != ("slab_growth_factor", "+5")
                && (name, outside) != ("slab_growth_factor", "99999999999999999999")
            {
                refused(&format!("{with} --{name}={outside}"), &sentence);
            }
        }
    }
}

#[test]
fn a_wrong_value_is_one_sentence_with_option_value_and_range() {
    refused("-t 0", "option --cores has the value '0'; expected 1 to 256.");
    refused(
        "-m x",
        "option --memory_size has the value 'x'; expected a whole number of MB, or with k, m, g or t, at most 16384g, or 1% to 100%.",
    );
    refused("-p 70000", "option --port has the value '70000'; expected 0 to 65535, 0 for any free port.");
    refused(
        "-I 2g",
        "option --max_item_size has the value '2g'; expected a whole number of bytes, or with k, m or g, from 1k to 1g, at most half of --memory_size.",
    );
    refused("--io fast", "option --io has the value 'fast'; expected auto, io_uring, epoll, pump or streams.");
    refused("-B udp", "option --protocol has the value 'udp'; expected auto, ascii or binary.");
    refused("-D ab", "option --delimiter has the value 'ab'; expected one character.");
    refused(
        "--incoming_ip 10.0.0.0/33",
        "option --incoming_ip has the value '10.0.0.0/33'; expected a network such as 10.0.0.0/8 or fd00::/8, or an address.",
    );
    let attributes = ["a/weight", "a/weight=x", "a/weight=65536", "a/size=1", "a/id=", "a/zone=b c"];
    let addresses = ["a:0", "a:70000", ":5", "a b", "-a", "a..b", "1.2.3", "[::1", "[a]:5", "a:b:c"];
    for node in addresses.into_iter().chain(attributes) {
        let words = ["pbcache", "--ringnode", node].map(String::from);
        let sentence = format!(
            "option --ringnode has the value '{node}'; expected HOST, HOST:PORT or [IPv6]:PORT, optionally followed by that node's /weight=N, /zone=NAME and /id=ID."
        );
        assert_eq!(Options::parse(words, CPUS), Err(Refusal::Wrong(sentence)), "{node}");
    }
}

#[test]
fn options_are_held_against_each_other() {
    assert!(parse("-t 64 -m 64").is_ok(), "a large item must fit with 64 MB and 64 cores");
    refused(
        "-m 8 -I 5m",
        "option --max_item_size is 5242880 bytes, more than half of --memory_size (8 MB); give a smaller one or more memory.",
    );
    assert!(parse("-m 8 -I 4m").is_ok());
    refused(
        "-t 4 --shard_ports 65533",
        "option --shard_ports 65533 leaves no room for 4 cores below 65536; give at most 65532.",
    );
    assert!(parse("-t 4 --shard_ports 65532").is_ok());
    let overlap = |base, port| {
        format!("option --shard_ports {base} to {} contains the port {port} of --port or --ip; choose another base.", base + 3)
    };
    refused("-t 4 --shard_ports 11208", &overlap(11208, 11211));
    assert!(parse("-t 4 --shard_ports 11207").is_ok());
    assert!(parse("-t 4 --shard_ports 11212").is_ok());
    refused("-t 4 --shard_ports 5000 -l 127.0.0.1:5001", &overlap(5000, 5001));
}

#[test]
fn a_line_that_cannot_be_read_is_one_sentence() {
    refused("--xyzzy", "option --xyzzy is unknown; `pbcache --help` lists the options.");
    refused("--xyzzy=5", "option --xyzzy is unknown; `pbcache --help` lists the options.");
    refused("-z", "option -z is unknown; `pbcache --help` lists the options.");
    refused("word", "'word' is not an option; `pbcache --help` lists the options.");
    refused("--port", "option --port needs a value.");
    refused("-p", "option --port needs a value.");
    refused("--daemon=2", "option --daemon has the value '2'; expected yes or no.");
    refused("--daemon=", "option --daemon has the value ''; expected yes or no.");
    refused("--daemon true", "'true' is not an option; did you mean --daemon=true?");
}

/// Symptom: with `--port 6379 --redis_port 6379` half of the memcached clients got Redis errors. Cause: listeners share ports, so both were
/// bound. Cure: the line is refused.
#[test]
fn the_redis_port_is_none_of_the_other_ports() {
    let same = "option --redis_port 6379 is also the port of --port or --ip, which serves Redis clients too; leave it out, or choose another.";
    refused("--redis_port 6379 --port 6379", same);
    refused("--redis_port 6379 --ip ::1,127.0.0.1:6379", same);
    for base in [6376, 6379] {
        let among = "option --redis_port 6379 is one of --shard_ports; choose another port or another base.";
        refused(&format!("--redis_port 6379 -t 4 --shard_ports {base}"), among);
    }
    for beside in ["--shard_ports 6375", "--shard_ports 6380", "--port 6379 --ip 127.0.0.1:5000"] {
        assert!(parse(&format!("--redis_port 6379 -t 4 {beside}")).is_ok(), "{beside}");
    }
}

/// Symptom: `--memory_size 1GB` was refused as above 16384g. Cause: a unit was one letter, and the error named only the range. Cure: the
/// usual spellings are read, and the error names the form.
#[test]
fn units_are_read_in_their_usual_spellings() {
    for text in ["1GB", "1gb", "1GiB", "1Gi", "1024Mi", "1048576Ki", "1024MB", "1024mib", "1048576kB"] {
        means(&format!("--memory_size {text}"), |options| options.memory_mb = 1024);
    }
    means("--max_item_size 512KiB", |options| options.item_bytes_max = 512 << 10);
}

/// Symptom: half of `--memory_size 512g` stayed unused without a word. Cause: the index reaches 256 GiB of segments. Cure: the start says so.
#[test]
fn memory_beyond_the_reach_of_the_index_is_a_remark() {
    for text in ["262145", "16384g"] {
        assert!(parse(&format!("-m {text}")).unwrap().remarks[0].starts_with("--memory_size above 256g serves only"));
    }
}

/// Symptom: `--memory_size 1 GB` was told that GB is no option, and a typing error got no hint. Cause: the sentence knew one word only.
/// Cure: it looks at the words before, and at similar names.
#[test]
fn a_mistake_is_told_with_its_likely_remedy() {
    refused("-m 1 GB", "option --memory_size is followed by two words, '1' and 'GB'; give one value, without a space.");
    refused("--join a b", "option --join is followed by two words, 'a' and 'b'; separate values by a comma, without a space.");
    refused("-v my.conf", "'my.conf' is not an option; did you mean --config my.conf?");
    refused("--memroy-size 5", "option --memroy-size is unknown; did you mean --memory_size?");
    refused(
        "--idle_timeout 5min",
        "option --idle_timeout has the value '5min'; expected 0 to 2147483647 seconds (or with ms, s, m, h or d), 0 for never.",
    );
    for option in ["--port", "-p"] {
        assert_eq!(Options::parse([option, "5000"].map(String::from), CPUS), parse("-p 5000"), "without a program's name");
    }
}

#[track_caller]
fn printed(line: &str) -> String {
    match parse(line) {
        Err(Refusal::Print(text)) => text,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn the_short_help_fits_on_a_screen_and_its_options_exist() {
    let help = printed("-h");
    assert!(help.lines().count() <= 24, "{help}");
    assert_eq!(help.lines().find(|line| line.len() > 80), None);
    let (body, last) = help.trim_end().rsplit_once('\n').unwrap();
    assert!(last.contains("pbcache --help"), "{last}");
    let options: Vec<&str> = body.split([' ', ',', '\n']).filter(|word| word.starts_with('-')).collect();
    assert!(options.contains(&"--port") && options.contains(&"-p"), "{options:?}");
    for option in options {
        let is_short = |short: char| option == format!("-{short}");
        let is_named = |row: &table::Row| option.strip_prefix("--") == Some(row.name) || row.short.is_some_and(is_short);
        assert!(table::ROWS.iter().any(is_named), "{option}");
    }
    let examples: Vec<&str> = body.lines().filter(|line| line.starts_with("  pbcache ")).collect();
    assert_eq!(examples.len(), 2, "{help}");
    for example in examples {
        let words = example.split_whitespace().take_while(|word| *word != "#");
        assert_eq!(Config::parse(words.map(String::from), CPUS).err(), None, "{example}");
    }
    for line in ["-vh", "-p 5000 -h", "-h 127.0.0.1"] {
        assert_eq!(printed(line), help, "{line}");
    }
}

/// memcached's `t/lib/MemcachedTest.pm` detects features by these words in the output of `-h`.
#[test]
fn the_short_help_names_sasl_and_no_feature_that_is_missing() {
    let help = printed("-h").to_lowercase();
    assert!(help.contains("sasl"), "{help}");
    assert!(!["ext_path", "proxy_config", "drop_privileges"].iter().any(|word| help.contains(word)), "{help}");
}

#[test]
fn help_version_and_licence_are_printed() {
    assert_eq!(printed("-V"), format!("pbcache {}\n", env!("CARGO_PKG_VERSION")));
    assert_eq!(printed("--version"), printed("-V"));
    assert!(printed("-i").contains("Apache-2.0"));
    let help = printed("--help");
    assert_eq!((printed("help"), printed("version")), (printed("--help"), printed("-V")));
    assert_eq!(help.lines().find(|line| line.len() > 80), None);
    assert!(help.contains("PBCACHE_MEMORY_SIZE") && !help.contains("[=<"), "{help}");
    let examples: Vec<&str> = help.lines().filter_map(|line| line.strip_prefix("  pbcache ")?.split("  ").next()).collect();
    assert!(!examples.is_empty() && examples.iter().all(|line| parse(line).is_ok()), "{examples:?}");
    for row in table::ROWS {
        let is_text = |line: &&str| line.starts_with(&" ".repeat(10));
        let names = |names: &str| names.split([' ', '.']).any(|word| word.strip_prefix("--") == Some(row.name));
        let lines = help.lines().skip_while(|line| is_text(line) || !names(line)).skip(1).take_while(is_text);
        let text = lines.map(str::trim).collect::<Vec<_>>().join(" ");
        assert!(text.contains(row.doc) && text.contains(row.default) && text.contains(&row.allowed()), "{}: {text}", row.name);
    }
    for heading in ["Node:", "Network:", "Ring:", "Disk:", "Limits:", "Protocol:", "Process:"] {
        assert!(help.lines().any(|line| line == heading), "{heading}");
    }
}

#[test]
fn every_row_is_whole() {
    for (index, row) in table::ROWS.iter().enumerate() {
        assert!(row.doc.ends_with('.') && !row.doc.is_empty(), "{}", row.name);
        let fixed = !row.default.contains(' ');
        if fixed && !row.default.is_empty() {
            assert!(row.bounds.read(row.default).is_some(), "the default of {} is within its bounds", row.name);
        }
        for other in &table::ROWS[index + 1..] {
            assert_ne!(row.name, other.name);
            assert!(row.short.is_none() || row.short != other.short, "-{:?}", row.short);
        }
    }
}

/// Run with `PBCACHE_WRITE=1` to write the table anew.
#[test]
fn the_manual_shows_every_option() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/options.md");
    let text = std::fs::read_to_string(path).unwrap();
    let (start, end) = ("<!-- options -->\n", "<!-- /options -->");
    let from = text.find(start).expect("docs/options.md has the mark of the options") + start.len();
    let to = text.find(end).expect("docs/options.md has the mark behind the options");
    if std::env::var_os("PBCACHE_WRITE").is_some() {
        std::fs::write(path, format!("{}{}{}", &text[..from], table::markdown(), &text[to..])).unwrap();
        return;
    }
    assert!(
        text[from..to] == table::markdown(),
        "run `PBCACHE_WRITE=1 cargo test --test node options::` to write the table anew"
    );
}
