//! The files of every released format open whole, and `pbcache check` tells whole folders from damaged ones.
//!
//! `tests/data/formats/storage/N` holds what format N made of [`write`]: a data folder with a log and a snapshot, and a memory file. Its
//! folder `cold` has a log with stubs. It never changes once N is released. For a new format, `FORMATS_WRITE=1` makes the missing folder.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use pbcache::storage::FORMAT;
use support::node::{Client, Node, program};
use support::process::RunToEnd;
use support::wait::until;

use crate::disk::folder::{PATIENCE, Site, array};

const OPTIONS: &str = "--durability everysec -m 8 --disk_size 16 --database 3=together,keep";
const COLD_OPTIONS: &str =
    "--durability always --on_disk_error serve --cores 1 -m 8 --disk_size 16 --flash 32m --flash_compression lz4";
/// The first format with stubs.
const COLD_FORMAT: u16 = 4;
/// The first format with keys above 2,048 bytes.
const LONG_KEYS_FORMAT: u16 = 6;
/// The first format with patches of a string that has a CAS field.
const TOUCHED_FORMAT: u16 = 7;

/// Gives a node items of every type, short and long, by every kind of record.
fn write(server: &Node) {
    let many = |element: fn(usize) -> String| (0..700).map(element).collect::<Vec<_>>().join(" ");
    let commands = format!(
        "SET flushed x;FLUSHALL;SET string old;SET string new;SET deleted x;DEL deleted;INCRBY number 42;\
         SET ending x PXAT 4000000000123;SET ended x;PEXPIREAT ended 1;SET long:string {};\
         SETRANGE long:string 7 0123456;APPEND long:string 0123456;\
         EXPIRE long:string 100;EXPIRE long:string 200;PERSIST long:string;\
         HSET hash a 1 b two;RPUSH list c a b;SADD set 1 x;ZADD zset 1.5 a -inf b;\
         HSET long:hash {};HDEL long:hash field7;HSET long:hash field8 changed;\
         RPUSH long:list {};LPOP long:list;LPUSH long:list first;LSET long:list 300 changed;\
         SADD long:set {};SREM long:set member7;SADD long:set added;\
         ZADD long:zset {};ZREM long:zset member7;ZINCRBY long:zset 99 member8;\
         SELECT 1;SET string swapped;SWAPDB 1 2;SELECT 3;RPUSH list job;SELECT 4;SET {} long",
        "0123456".repeat(5999),
        many(|index| format!("field{index} value{index}")),
        many(|index| format!("element{index}")),
        many(|index| format!("member{index}")),
        many(|index| format!("{index}.25 member{index}")),
        "k".repeat(65_536),
    );
    let mut client = connect(server);
    for command in commands.split(';') {
        assert!(!ask(&mut client, command)[0].starts_with('-'), "{command}");
    }
    connect(server).ask("ms flagged 1 F77 E123456\r\nx\r\n", "HD\r\n");
    client = connect(server);
    client.ask(format!("ms touched 5000 E654321\r\n{}\r\n", "t".repeat(5000)), "HD\r\n");
    [100, 200, 0].iter().for_each(|seconds| client.ask(format!("touch touched {seconds}\r\n"), "TOUCHED\r\n"));
}

/// The keys of a node with their ends and values. Checks the long key and the touched one apart, if the format has them.
fn read(server: &Node, format: u16) -> BTreeMap<String, Vec<String>> {
    if format >= LONG_KEYS_FORMAT {
        connect(server).ask(array("SELECT 4") + &array(&format!("GET {}", "k".repeat(65_536))), "+OK\r\n$4\r\nlong\r\n");
    }
    if format >= TOUCHED_FORMAT {
        connect(server).ask("mg touched s t c\r\n", "HD s5000 t-1 c654321\r\n");
    }
    connect(server).ask("mg flagged f c\r\n", "HD f77 c123456\r\n");
    let (mut client, mut items) = (connect(server), BTreeMap::new());
    for database in 0..4 {
        ask(&mut client, &format!("SELECT {database}"));
        for key in ask(&mut client, "KEYS *").into_iter().filter(|key| key != "touched") {
            let mut ask = |command: &str| ask(&mut client, &command.replace('?', &key));
            let mut value = match &*ask("TYPE ?")[0] {
                "+hash" => sorted(ask("HGETALL ?").chunks(2).map(|pair| pair.join("=")).collect()),
                "+set" => sorted(ask("SMEMBERS ?")),
                "+list" => ask("LRANGE ? 0 -1"),
                "+zset" => ask("ZRANGE ? 0 -1 WITHSCORES"),
                _ => ask("GET ?"),
            };
            value.extend(ask("PEXPIRETIME ?"));
            items.insert(format!("{database} {key}"), value);
        }
    }
    items
}

fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort();
    lines
}

fn connect(server: &Node) -> Client {
    let client = server.connect();
    client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
    client
}

/// The lines of a reply, without those that tell lengths.
fn ask(client: &mut Client, command: &str) -> Vec<String> {
    client.send(array(command) + &array("PING"));
    std::iter::repeat_with(|| client.line())
        .take_while(|line| line != "+PONG")
        .filter(|line| !line.starts_with(['*', '$']))
        .collect()
}

fn start_warm(file: &Path) -> Node {
    Node::start(&["--cores", "1", "--database", "3=together,keep", "-e", file.to_str().unwrap()])
}

fn fixture(format: u16) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/formats/storage/{format}"))
}

/// The files below a folder, by their relative paths.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|(path, bytes)| (name.join(path), bytes)));
        } else if entry.path().is_file() {
            found.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    found
}

fn copy(source: &Path, target: &Path) {
    for (path, bytes) in files(source) {
        let path = target.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }
}

fn site_of(format: u16) -> Site {
    let site = Site::new();
    copy(&fixture(format), &site.root);
    site
}

fn make_fixture() {
    let site = Site::new();
    let mut run = site.start(OPTIONS);
    write(&run.server);
    run.ok("SAVE");
    assert_eq!(run.stop(), Some(0));
    let mut server = start_warm(&site.root.join("memory_file"));
    write(&server);
    server.signal(libc::SIGUSR1);
    assert_eq!(server.wait(PATIENCE), Some(0));
    make_cold_fixture(&site.root.join("cold"));
    copy(&site.root, &fixture(FORMAT));
}

/// Records a data folder whose log has stubs, and its flash file without the zeros at the end.
fn make_cold_fixture(target: &Path) {
    let site = Site::new();
    let mut command = site.command(site.port, COLD_OPTIONS);
    command.env("PBCACHE_SPILL_AT_ONCE", "1");
    let mut server = Node::spawn(command, site.port);
    let mut client = connect(&server);
    let sets: String = cold_values().iter().map(|(key, value)| array(&format!("SET {key} {value}"))).collect();
    client.ask(sets, "+OK\r\n+OK\r\n");
    let stat = |name| connect(&server).stat("flash", name);
    // A buffer is written when it is full.
    until(|| {
        client.ask(array(&format!("SET filler {}", cold_values()[1].1)).repeat(20), "+OK\r\n".repeat(20));
        stat("written_bytes") != "0" && stat("pending_io") == "0"
    });
    client.ask(array("DEL filler"), ":1\r\n");
    drop(client);
    server.signal(libc::SIGTERM);
    assert_eq!(server.wait(PATIENCE), Some(0));
    copy(&site.data, target);
    let bytes = fs::read(target.join("flash")).unwrap();
    fs::write(target.join("flash"), &bytes[..=bytes.iter().rposition(|byte| *byte != 0).unwrap()]).unwrap();
}

/// One value that is stored compressed, and one that is not.
fn cold_values() -> [(&'static str, String); 2] {
    let noise = (1..40u64).map(|index| format!("{:x}", index.pow(5).wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect();
    [("compressed", "0123456".repeat(99)), ("plain", noise)]
}

/// The exit code and the words of `pbcache check`.
fn check(folder: &Path) -> (Option<i32>, String) {
    let output = Command::new(program()).arg("check").arg(folder).run_to_end();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
#[ignore = "slow"]
fn the_files_of_every_format_have_all_their_items() {
    if std::env::var_os("FORMATS_WRITE").is_some() && !fixture(FORMAT).exists() {
        make_fixture();
    }
    let model = Node::start(&["--cores", "1"]);
    write(&model);
    let items = read(&model, FORMAT);
    assert_eq!(items.len(), 15);
    for format in 1..=FORMAT {
        let (site, restored) = (site_of(format), Site::new());
        copy(&site.paths("", "snapshot-")[0], &restored.data);
        assert!(read(&site.start(OPTIONS).server, format) == items, "the log of format {format}");
        assert!(read(&restored.start(OPTIONS).server, format) == items, "the snapshot of format {format}");
        assert!(read(&start_warm(&site.root.join("memory_file")), format) == items, "the memory file of format {format}");
    }
    for format in COLD_FORMAT..=FORMAT {
        let site = Site::new();
        copy(&fixture(format).join("cold"), &site.data);
        fs::File::options().write(true).open(site.data.join("flash")).unwrap().set_len(32 << 20).unwrap();
        assert_eq!(check(&site.data).0, Some(0));
        let mut run = site.start(COLD_OPTIONS);
        assert_eq!(connect(&run.server).stat("flash", "values"), "2");
        cold_values().iter().for_each(|(key, value)| assert_eq!(run.say(&format!("GET {key}")), *value));
    }
}

#[test]
fn check_names_each_fault_and_changes_nothing() {
    let site = site_of(1);
    let says = |code: i32, words: &str| {
        let (before, said) = (files(&site.data), check(&site.data));
        assert!(said.0 == Some(code) && said.1.contains(words) && files(&site.data) == before, "{said:?}");
    };
    says(0, "is whole.");
    let log = site.paths("log", "").into_iter().min().unwrap();
    for path in [site.paths("", "snapshot-")[0].join("items-0001"), log] {
        let whole = fs::read(&path).unwrap();
        let mut flipped = whole.clone();
        flipped[8192 + 20] ^= 1;
        for (bytes, words) in [(&flipped[..], "damaged bytes"), (&whole[..9000], "is cut short"), (b"other", "does not belong")]
        {
            fs::write(&path, bytes).unwrap();
            says(1, words);
        }
        fs::remove_file(&path).unwrap();
        says(1, "is missing");
        fs::write(&path, whole).unwrap();
    }
    let run = site.start(OPTIONS);
    fs::remove_file(site.paths("", "snapshot-")[0].join("items-0001")).unwrap();
    assert!(check(&site.data).1.contains("is in use"));
    assert_eq!(run.stop(), Some(0));
    fs::remove_file(site.data.join("state")).unwrap();
    says(1, "has no file 'state'");
}
