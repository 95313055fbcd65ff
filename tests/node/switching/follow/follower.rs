//! `pbcache import --follow` as a process, and the nodes that it writes to.
//!
//! Lives here: starting, asking and ending them. Not here: the laws (`mod`).

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use support::redis::{Redis, until};

use crate::server::Server;

pub struct Tool {
    pub child: Child,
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
    pub fn start(words: &str, node: &Server) -> Self {
        let (output, input) = std::io::pipe().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_pbcache"));
        command.arg("import").args(words.split_whitespace()).args(["--node", &node.address().to_string()]);
        let child = command.stdin(Stdio::piped()).stdout(input.try_clone().unwrap()).stderr(input).spawn().unwrap();
        let said = Arc::new(Mutex::new(String::new()));
        let text = said.clone();
        let reader = std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).for_each(|line| *text.lock().unwrap() += &(line + "\n"));
        });
        Self { child, said, reader: Some(reader) }
    }

    /// Starts to follow, and waits until the snapshot is stored.
    #[track_caller]
    pub fn follow(words: &str, node: &Server) -> Self {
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
        let end = Instant::now() + PATIENCE;
        loop {
            let has_ended = self.reader.as_ref().is_none_or(JoinHandle::is_finished);
            if is_so() {
                return;
            }
            assert!(!has_ended && Instant::now() < end, "waited in vain; the tool said:\n{}", self.said.lock().unwrap());
            std::thread::sleep(Duration::from_millis(2));
        }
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
        let end = Instant::now() + PATIENCE;
        while !self.has_ended() {
            assert!(Instant::now() < end, "the tool does not end; it said:\n{}", self.said.lock().unwrap());
            std::thread::sleep(Duration::from_millis(2));
        }
        self.reader.take().unwrap().join().unwrap();
        Ending { code: self.child.wait().unwrap().code(), said: self.said.lock().unwrap().clone() }
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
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

pub fn node(cores: &str) -> Server {
    Server::start(&["--cores", cores])
}

/// Three nodes that all own keys.
pub fn ring() -> [Server; 3] {
    let first = node("1");
    let seed = first.address().to_string();
    let [second, third] = [(); 2].map(|()| Server::start(&["--cores", "1", "--join", &seed]));
    for server in [&first, &second, &third] {
        until(|| server.connect().stat("ring", "nodes") == "3" && server.connect().stat("handoff wait 1", "settled") == "yes");
    }
    [first, second, third]
}

pub fn client(node: &Server) -> Redis {
    Redis::connect(&node.address().to_string())
}

const PATIENCE: Duration = Duration::from_secs(90);
