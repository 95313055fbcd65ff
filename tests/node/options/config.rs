//! `--config`: a file gives the same options as a command line, or a sentence with the number of the wrong line.

use std::sync::atomic::{AtomicU32, Ordering};

use pbcache::node::options::{Config, Options, Refusal, table};

use super::{CPUS, parse, refused};

/// The options of a file and further words. Sentences call the file FILE.
fn read(content: impl AsRef<[u8]>, more: &str) -> Result<Options, String> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let path = format!("{}/{}-{}.conf", env!("CARGO_TARGET_TMPDIR"), std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    std::fs::write(&path, content).unwrap();
    let parsed = Config::parse(more.split_whitespace().chain(["--config", &path]).map(String::from), CPUS);
    std::fs::remove_file(&path).unwrap();
    let mut options = parsed.map_err(|(Refusal::Wrong(text) | Refusal::Print(text))| text.replace(&path, "FILE"))?.options;
    options.notices.iter_mut().for_each(|notice| *notice = notice.replace(&path, "FILE"));
    Ok(options)
}

#[track_caller]
fn same(content: impl AsRef<[u8]>, line: &str) {
    assert_eq!(read(&content, ""), Ok(parse(line).unwrap()), "{}", content.as_ref().escape_ascii());
}

#[test]
#[ignore = "slow"]
fn a_value_may_be_written_in_any_usual_way() {
    for name in ["memory_size", "memory-size", "--memory_size", "\t MEMORY_SIZE", "memory-limit"] {
        for separator in ["=", " = ", " ", "\t", ": ", "\u{a0}=\u{a0}"] {
            for value in ["1024", "1GB", "1 GiB ", "1Gi", "\"1g\"", "'1g' # it's enough", "“1g”"] {
                same(format!("{name}{separator}{value}"), "-m 1024");
            }
        }
    }
    same("", "");
    same("drain_delay = 2m\nslow_ms 1 s\n--idle_timeout=1h", "--drain_delay 120 --slow_ms 1000 --idle_timeout 3600");
    same("memory_size = 50 %\n-k --daemon=true --lock_memory=false", "-m 50% -d");
    same("[pbcache]\n; it's a comment\n--port 5 --cores=2\n-m64 -M", "-p 5 -t 2 -m 64 -M");
    same("ip ::1\nip = 10.0.0.1, 10.0.0.2 10.0.0.3", "-l ::1,10.0.0.1,10.0.0.2,10.0.0.3");
    same("database 1=keep\ndelimiter :\nzone = a#b\nport 1\nport 2", "--database 1=keep -D : --zone a#b -p 2");
    assert_eq!(read("data_dir = \"/a b/#c\" # d", "").unwrap().data_dir, Some("/a b/#c".into()));
}

#[test]
#[ignore = "slow"]
fn switches_take_yes_and_no() {
    let apart = [
        "license",
        "adopt",
        "allow_loss",
        "ignore_redis_files",
        "import_redis_files",
        "trust_private_networks",
        "enable_sasl",
        "tls_users",
        "admin_tls",
        "cluster_tls",
        "enable_ssl",
        "upstream_proxy",
    ];
    for row in table::ROWS.iter().filter(|row| row.value().is_empty() && !apart.contains(&row.name)) {
        for yes in ["", " yes", " = True", "=on", " 1"] {
            same(format!("{}{yes}", row.name), &format!("--{}", row.name));
        }
        for no in [" no", " = FALSE", "=off", " 0"] {
            same(format!("{0}\n--{0}{no}", row.name), "");
        }
    }
    same("-v\nverbose = 2\nhttp = no\nhttp_max_age = true", "-vvv --http off --http_max_age on");
}

#[test]
fn encodings_and_line_ends_change_neither_options_nor_line_numbers() {
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        for (mark, end) in [("", "\n"), ("", "\r"), ("\u{feff}", "\r\n")] {
            let text = format!("{mark}port 5{end}{end}data_dir /größe{end}");
            same(encode(&text), "-p 5 --data_dir /größe");
            assert!(read(encode(&(text + "xyzzy")), "").unwrap_err().starts_with("FILE, line 4: "));
        }
    }
    same(b"# Gr\xf6\xdfe\nport 5 # \xe9", "-p 5");
    assert!(read(b"data_dir /\xf6", "").unwrap_err().ends_with("save the file as UTF-8."));
}

#[test]
fn the_files_of_memcacheds_packages_are_read_as_they_are() {
    let debian =
        "# it's Debian's\n-d\nlogfile /var/log/memcached.log\n-m 64\n-u memcache\n-l 127.0.0.1\n-l ::1\n-P /run/m.pid\n";
    let notices = vec!["-d (FILE:2)".into(), "logfile (FILE:3)".into()];
    assert_eq!(read(debian, ""), Ok(Options { notices, ..parse("-m 64 -u memcache -l 127.0.0.1,::1 -P /run/m.pid").unwrap() }));
    let red_hat = "PORT=\"5\"\nUSER=\"memcached\"\nMAXCONN=\"9\"\nCACHESIZE=\"64\"\nOPTIONS=\"-l 127.0.0.1,::1 -o modern\"\n";
    same(red_hat, "-p 5 -u memcached -c 9 -m 64 -l 127.0.0.1,::1 -o modern");
    same("OPTIONS=\"\"\nOPTIONS=", "");
}

#[test]
fn the_command_line_replaces_the_files_values() {
    let words = "-m 64 -l ::1 --zone b -v --idle_timeout 2";
    let options = read("port 5\n-m 1g\nip 0.0.0.0\nzone a\n-vv\n-o idle_timeout=1", words);
    assert_eq!(options, Ok(parse(&format!("-p 5 {words}")).unwrap()));
    assert!(read("cores 2", "-t 0").unwrap_err().starts_with("option --cores"), "the file is not to blame");
}

#[test]
fn a_wrong_line_is_named_with_its_number() {
    for (line, sentence) in [
        ("memroy_size = 5", "did you mean --memory_size?"),
        ("cores = 0", "option --cores has the value '0'; expected 1 to 256."),
        ("ip = ::1, 10.0.0", "option --ip has the value '10.0.0'"),
        ("database 99=keep", "names database 99"),
        ("zone b", "given as a and as b"),
        ("max_item_size 99m", "more than half of --memory_size"),
        ("admin_ip 10.0.0.1", "no --admin_token_file"),
        ("memory_size 1 024", "takes one value"),
        ("-p", "needs a value"),
        ("admin_keys =", "needs a value"),
        ("admin_keys = ''", "expected yes or no"),
        ("daemon = 2", "expected yes or no"),
        ("user \"me", "ends inside quotes"),
        ("-S", "SASL"),
        ("-o hashpower=99", "expected 12 to 32"),
        ("config other.conf", "only on the command line"),
        ("-h", "only on the command line"),
        ("{\"port\": 5}", "does not begin with an option"),
        ("maxmemory=1gb", "'maxmemory' is a directive of Redis"),
    ] {
        let error = read(format!("zone a\n\n{line}\nip 10.0.0.1\ncores 1\ndatabase 1=together"), "").unwrap_err();
        assert!(error.starts_with("FILE, line 3: ") && error.contains(sentence), "{line}: {error}");
    }
}

#[test]
fn other_kinds_of_files_get_a_sentence() {
    refused("--config /", "--config / is a folder; name the file in it.");
    refused("--config /dev/zero", "--config /dev/zero is a pipe, socket or device; name a regular file.");
    assert!(matches!(parse("--config /no/such"), Err(Refusal::Wrong(text)) if text.contains("/no/such cannot be read")));
    assert!(read(b"\x7fELF\x02\x01", "").unwrap_err().starts_with("--config FILE holds binary data"));
    same("#".repeat(256 << 10), "");
    assert!(read("#".repeat((256 << 10) + 1), "").unwrap_err().starts_with("--config FILE is larger than 256 KiB"));
}

#[test]
fn the_shipped_file_and_the_manuals_example_are_valid() {
    let shipped = include_str!("../../../packaging/pbcache.conf");
    same(shipped, "-l 127.0.0.1");
    let all = shipped.replace("\n# ", "\n; ").replace("\n#", "\n");
    for alternative in ["\nmemory_file", "\ndurability"] {
        assert_eq!(read(all.replace(alternative, "\n;"), "").unwrap().redundancy, 2);
    }
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/options.md")).unwrap();
    read(manual.split("```").find_map(|block| block.strip_prefix("ini")).unwrap(), "").unwrap();
}
