//! Nodes with more values than memory, whose disk hangs, fails or is full, and their long values and exports.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use support::node::{self, Node, program};
use support::ports::free_port;
use support::process::RunToEnd;
use support::redis::Redis;
use support::wait::until;

use super::{FlashFile, pipeline};

/// Their values take 24 MB.
const KEYS: Range<usize> = 0..1500;
const BATCH_COUNT: usize = 25;

/// A node of two cores and 16 MB, with the folder of its disk's switches.
struct FlashNode {
    server: Node,
    folder: PathBuf,
    file: FlashFile,
}

impl FlashNode {
    fn start(options: &str) -> Self {
        let (file, port) = (FlashFile::new(), free_port());
        let folder = PathBuf::from(format!("{}.switches", file.0));
        fs::create_dir_all(&folder).unwrap();
        let mut command = node::command(port, &["--cores", "2", "-m", "16", "--flash", &file.option()]);
        command.args(options.split_whitespace()).env("PBCACHE_DISK_SWITCHES", &folder);
        Self { server: Node::spawn(command, port), folder, file }
    }

    fn filled(options: &str) -> Self {
        let node = Self::start(options);
        assert_eq!(fill(&mut node.server.redis(), KEYS, ""), None);
        node
    }

    fn switch(&self, name: &str, is_on: bool) {
        if is_on { fs::write(self.folder.join(name), "") } else { fs::remove_file(self.folder.join(name)) }.unwrap();
    }

    fn count(&self, name: &str) -> u64 {
        self.server.connect().stat("flash", name).parse().unwrap()
    }

    /// The number of keys that have their value. The others must be absent.
    fn whole_count(&self) -> usize {
        let mut client = self.server.redis();
        let found = KEYS.map(|key| (key, client.ask(&format!("GET k{key}")))).filter(|(_, found)| found != "nil");
        found.inspect(|(key, found)| assert!(*found == value(*key), "k{key}: {found:.80}")).count()
    }
}

impl Drop for FlashNode {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.folder);
    }
}

fn value(key: usize) -> String {
    format!("{key:08}").repeat(2000)
}

/// Sets keys, with `suffix` after each value. Returns the first answers that have an error.
fn fill(client: &mut Redis, keys: Range<usize>, suffix: &str) -> Option<String> {
    let set = |first| client.ask(&pipeline(first..first + BATCH_COUNT, |key| format!("SET k{key} {}{suffix}", value(key))));
    keys.step_by(BATCH_COUNT).map(set).find(|answers| *answers != ["OK"; BATCH_COUNT].join("; "))
}

/// Lets three clients wait for a hung disk, and returns their answers. Hot keys are served before these come.
fn answers_of_a_hung_disk(node: &FlashNode) -> [String; 3] {
    until(|| node.count("pending_io") == 0);
    node.switch("flash-hang", true);
    let commands = ["GET k1", "GETDEL k2", "WATCH nothing; MULTI; GET k3; GET k4; EXEC"];
    let mut waiting = commands.map(|_| node.server.redis());
    waiting.iter_mut().zip(commands).for_each(|(client, commands)| client.send(commands));
    until(|| node.folder.join("flash-hanging").exists());
    let hot = node.server.redis().ask("INCR a; INCR b; INCR c; MULTI; INCR a; INCR b; INCR c; EXEC");
    assert_eq!(hot, "1; 1; 1; OK; QUEUED; QUEUED; QUEUED; 2 2 2");
    assert_eq!(node.count("evictions_disk_slow"), 0, "the hot keys have waited for the timeout");
    (0..4).for_each(|_| _ = waiting[2].answer());
    let answers = waiting.map(|mut client| client.answer());
    node.switch("flash-hang", false);
    until(|| node.count("pending_io") == 0);
    answers
}

#[test]
#[ignore = "slow"]
fn a_hung_disk_gives_a_cache_misses_and_holds_up_no_hot_key() {
    let node = FlashNode::filled("");
    assert_eq!(answers_of_a_hung_disk(&node), ["nil", "nil", "nil nil"]);
    assert_eq!((node.whole_count(), node.count("evictions_disk_slow")), (KEYS.end - 4, 4));
}

#[test]
#[ignore = "slow"]
fn a_hung_disk_gives_a_store_errors_and_loses_nothing() {
    let node = FlashNode::filled("--database 0=keep --io epoll");
    answers_of_a_hung_disk(&node).iter().for_each(|answer| assert!(answer.contains("--flash"), "{answer:.80}"));
    assert_eq!(node.whole_count(), KEYS.end);
}

#[test]
#[ignore = "slow"]
fn a_store_refuses_writes_while_its_disk_fails_and_goes_on_afterwards() {
    let node = FlashNode::filled("-M");
    let mut client = node.server.redis();
    node.switch("flash-fail", true);
    let refusal = fill(&mut client, KEYS.end..2 * KEYS.end, "").unwrap();
    assert!(refusal.contains("the disk of --flash fails"), "{refusal}");
    node.switch("flash-fail", false);
    until(|| node.count("write_failed") == 0);
    assert_eq!(fill(&mut client, KEYS.end..2 * KEYS.end, ""), None);
    assert_eq!(node.whole_count(), KEYS.end);
}

/// The cores looked for victims among the items that may be evicted, found none, and spilled nothing.
#[test]
fn kept_values_are_spilled_for_a_long_value() {
    let node = FlashNode::filled("--database 0=keep -I 8m");
    assert_eq!(node.server.redis().call(&["SET", "long", &"x".repeat(7 << 20)]), "OK");
    assert_eq!(node.whole_count(), KEYS.end);
}

#[test]
#[ignore = "slow"]
fn a_volatile_policy_evicts_only_when_the_files_are_full_and_says_so() {
    let node = FlashNode::filled("");
    let mut client = node.server.redis();
    assert_eq!(client.ask("CONFIG SET maxmemory-policy volatile-lru"), "OK");
    assert_eq!(fill(&mut client, KEYS.end..2 * KEYS.end, " EX 1000"), None);
    assert_eq!(client.ask("DBSIZE"), (2 * KEYS.end).to_string());
    assert_eq!(fill(&mut client, 2 * KEYS.end..5 * KEYS.end, " EX 1000"), None);
    assert!(node.count("evictions_disk_full") > node.count("evictions_memory"));
    assert_eq!(node.whole_count(), KEYS.end);
}

#[test]
#[ignore = "slow"]
fn an_export_and_its_import_carry_more_than_the_memory() {
    let (source, target) = (FlashNode::filled("-M"), FlashNode::start("-M"));
    for (tool, node) in [("export", &source), ("import", &target)] {
        let mut command = Command::new(program());
        command.arg(tool).arg(source.folder.join("dump.rdb")).args(["--node", &node.server.address().to_string()]);
        let output = command.run_to_end();
        assert!(output.status.success(), "{tool}: {}", String::from_utf8_lossy(&output.stderr));
    }
    assert_eq!(target.whole_count(), KEYS.end);
}

#[test]
#[ignore = "slow"]
fn an_export_names_a_damaged_value_and_skips_it_on_request() {
    let node = FlashNode::filled("-M");
    until(|| node.count("pending_io") == 0);
    let offset = fs::read(&node.file.0).unwrap().chunks(8).position(|chunk| chunk == b"00000007").unwrap();
    let file = fs::File::options().write(true).open(&node.file.0).unwrap();
    file.write_all_at(b"XX", 8 * offset as u64).and_then(|()| file.sync_data()).unwrap();
    for (options, code, words) in [(&[][..], 1, "\"k7\""), (&["--skip"], 0, "1,499 written, 0 gone meanwhile, 1 skipped")] {
        let mut command = Command::new(program());
        command.arg("export").arg(node.folder.join("dump.rdb")).args(["--node", &node.server.address().to_string()]);
        let output = command.args(options).run_to_end();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(code) && text.contains(words), "{text}");
    }
}

/// Symptom: a store of such values refused writes at 64 % of `kept_limit_bytes`, long before the alert.
#[test]
#[ignore = "slow"]
fn a_store_of_long_values_nears_its_stated_limit_before_it_refuses_a_write() {
    let node = FlashNode::start("-m 32 --database 0=keep --max_item_size 2m");
    let (mut client, value) = (node.server.redis(), "x".repeat(1_100_000));
    let stored_count = (0..).take_while(|key| client.call(&["SET", &format!("k{key}"), &value]) == "OK").count();
    let (kept_bytes, limit_bytes) = (node.count("kept_bytes"), node.count("kept_limit_bytes"));
    assert!(
        kept_bytes * 10 >= limit_bytes * 9 && kept_bytes < 2 * limit_bytes,
        "{stored_count}: {kept_bytes} of {limit_bytes}"
    );
}

/// Symptom: one MGET of 200 MB took 385 MB on a node of 64 MB. Cause: it was read atomically, because its stubs counted as short values.
#[test]
#[ignore = "slow"]
fn an_mget_of_long_cold_values_reads_only_as_far_as_its_client() {
    for cores in [1, 3] {
        let node = FlashNode::start(&format!("-m 32 --database 0=keep --cores {cores}"));
        let (mut client, value) = (node.server.redis(), "x".repeat(500_000));
        (0..110).for_each(|key| assert_eq!(client.call(&["SET", &format!("k{key}"), &value]), "OK"));
        let (before, keys) = (node.count("hits"), pipeline(0..50, |key| format!("k{key}")).replace(';', ""));
        client.send(&format!("MGET {keys} {keys} {keys} {keys}"));
        until(|| node.count("hits") > before && node.count("pending_io") == 0);
        // The socket's buffers take some MB.
        (0..50).for_each(|_| assert!(node.count("hits") - before < 60));
        assert!(client.answer() == [value.as_str(); 200].join(" "));
    }
}

/// Symptom: a transaction or script on 300 MB of cold values took as much memory. Cause: the thread borrowed all its keys at once.
#[test]
#[ignore = "slow"]
fn a_request_on_several_cores_copies_no_more_cold_values_than_a_reply_may_have() {
    let node = FlashNode::start("-m 32 --database 0=keep --flash_compression lz4");
    let (mut client, value) = (node.server.redis(), "x".repeat(500_000));
    (0..400).for_each(|key| assert_eq!(client.call(&["SET", &format!("k{key}"), &value]), "OK"));
    let script = "local n = 0 for _, key in ipairs(KEYS) do n = n + redis.call('APPEND', key, 'y') end return n";
    let mut append = |count: usize| {
        let keys: Vec<String> = (0..count).map(|key| format!("k{key}")).collect();
        let head = ["EVAL", script, &count.to_string()];
        client.call(&head.into_iter().chain(keys.iter().map(String::as_str)).collect::<Vec<_>>())
    };
    let before = node.count("hits");
    assert!(append(400).contains("OOM this request reads more values from --flash"));
    assert!(node.count("hits") - before < 160);
    // The refusal has changed nothing, and left no key locked.
    assert_eq!(append(100), (100 * 500_001).to_string());
    let lengths = pipeline(0..400, |key| format!("GETRANGE k{key} 0 0"));
    assert!(client.ask(&format!("MULTI; {lengths}; EXEC")).contains("OOM this request"));
    assert_eq!(client.ask("STRLEN k99; STRLEN k100"), "500001; 500000");
}
