//! `pbcache import --follow` as a process, and the nodes that it writes to.
//!
//! Lives here: starting, asking and ending them. Not here: the laws (`mod`).

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use support::node::{Node, program};
use support::process::Process;
use support::redis::Redis;
use support::ring::on_localhost;
use support::wait::within;

pub struct Tool {
    pub child: Process,
    /// Standard output and standard error.
    said: Arc<Mutex<String>>,
    reader: Option<JoinHandle<()>>,
}

pub struct Ending {
    pub code: Option<i32>,
    pub said: String,
}

impl Tool {
    /// Starts `pbcache import` with these words and the node's address.
    pub fn start(words: &str, node: &Node) -> Self {
        let (output, input) = std::io::pipe().unwrap();
        let mut command = Command::new(program());
        command.arg("import").args(words.split_whitespace()).args(["--node", &node.address().to_string()]);
        let child = Process::spawn(command.stdin(Stdio::piped()).stdout(input.try_clone().unwrap()).stderr(input));
        let said = Arc::new(Mutex::new(String::new()));
        let text = said.clone();
        let reader = std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).for_each(|line| *text.lock().unwrap() += &(line + "\n"));
        });
        Self { child, said, reader: Some(reader) }
    }

    /// Starts to follow, and waits until the snapshot is stored.
    #[track_caller]
    pub fn follow(words: &str, node: &Node) -> Self {
        let mut tool = Self::start(&format!("{words} --follow"), node);
        tool.await_text("type `switch`");
        tool
    }

    #[track_caller]
    pub fn await_text(&mut self, text: &str) {
        let said = self.said.clone();
        self.await_that(|| said.lock().unwrap().contains(text));
    }

    /// Waits for a condition, and fails with the tool's output if the tool ends first.
    #[track_caller]
    pub fn await_that(&mut self, mut is_so: impl FnMut() -> bool) {
        let mut holds = false;
        within(PATIENCE, || {
            let has_ended = self.reader.as_ref().is_none_or(JoinHandle::is_finished);
            holds = is_so();
            holds || has_ended
        });
        assert!(holds, "waited in vain; the tool said:\n{}", self.said.lock().unwrap());
    }

    pub fn ask_for_switch(&mut self) {
        let _ = self.child.stdin.as_mut().unwrap().write_all(b"\nswitch\n");
    }

    #[track_caller]
    pub fn switch(mut self) -> Ending {
        self.ask_for_switch();
        self.end()
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits until the tool ends by itself.
    #[track_caller]
    pub fn end(mut self) -> Ending {
        assert!(within(PATIENCE, || self.has_ended()), "the tool does not end; it said:\n{}", self.said.lock().unwrap());
        self.reader.take().unwrap().join().unwrap();
        Ending { code: self.child.wait().unwrap().code(), said: self.said.lock().unwrap().clone() }
    }
}

impl Ending {
    #[track_caller]
    pub fn expect(&self, code: i32, text: &str) {
        assert!(self.code == Some(code) && self.said.contains(text), "{:?}, without {text:?}:\n{}", self.code, self.said);
    }

    /// The switch has succeeded, and the stream alone has made both sides equal.
    #[track_caller]
    pub fn expect_equal(&self) {
        self.expect(0, "Both sides are equal");
        assert!(!self.said.contains("copied again"), "{}", self.said);
    }
}

pub fn node(cores: &str) -> Node {
    Node::start(&["--cores", cores])
}

/// Three nodes that all own keys.
pub fn ring() -> [Node; 3] {
    on_localhost(3, "--cores 1").try_into().unwrap()
}

pub fn client(node: &Node) -> Redis {
    Redis::connect(&node.address().to_string())
}

const PATIENCE: Duration = Duration::from_secs(90);
