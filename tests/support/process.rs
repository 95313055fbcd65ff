//! Child processes that never outlive their test, and whose waits are bounded.
//!
//! Lives here: any program. Not here: the options and the port of a node (`node`).

use std::io::{BufRead, BufReader, Read};
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use crate::wait::{TIMEOUT, within};
use crate::{signals, watchdog};

/// A child that is killed with this value, or by the watchdog.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        match command.spawn() {
            Ok(child) => Self::from(child),
            Err(error) => panic!("{command:?}: {error}"),
        }
    }

    /// The first line of the piped standard output; empty if the process ends without one. Later output is discarded.
    #[track_caller]
    pub fn first_line(&mut self) -> String {
        let mut output = BufReader::new(self.stdout.take().expect("a piped standard output"));
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let mut line = String::new();
            _ = output.read_line(&mut line);
            _ = sender.send(line);
            _ = std::io::copy(&mut output, &mut std::io::sink());
        });
        // A joining node prints its line only after the transfer, which takes longer than other waits.
        receiver.recv_timeout(2 * TIMEOUT).expect("the process prints a line or ends")
    }

    pub fn signal(&self, signal: i32) {
        signals::send(self, signal);
    }

    pub fn is_running(&mut self) -> bool {
        self.try_wait().unwrap().is_none()
    }

    /// Waits for the process to end by itself. A process that a signal has ended has no code.
    #[track_caller]
    pub fn exit_code(&mut self, timeout: Duration) -> Option<i32> {
        assert!(within(timeout, || !self.is_running()), "the process did not end within {timeout:?}");
        self.wait().unwrap().code()
    }

    /// Reads the pipes to their ends and waits for the process. The watchdog bounds the wait.
    pub fn output(&mut self) -> Output {
        drop(self.stdin.take());
        let errors = self.stderr.take();
        let errors = std::thread::spawn(|| read_all(errors));
        let stdout = read_all(self.stdout.take());
        Output { stdout, stderr: errors.join().unwrap(), status: self.wait().unwrap() }
    }

    /// `kill -9`, and waits for the end.
    pub fn kill(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

impl From<Child> for Process {
    fn from(child: Child) -> Self {
        watchdog::register(child.id());
        Self(child)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let has_timed_out = watchdog::unregister(self.id());
        self.kill();
        assert!(!has_timed_out || std::thread::panicking(), "the test has timed out");
    }
}

/// `Command::output` under the watchdog.
pub trait RunToEnd {
    /// Runs the command without input, and captures both of its outputs.
    fn run_to_end(&mut self) -> Output;
}

impl RunToEnd for Command {
    #[track_caller]
    fn run_to_end(&mut self) -> Output {
        Process::spawn(self.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped())).output()
    }
}

fn read_all(pipe: Option<impl Read>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        pipe.read_to_end(&mut bytes).unwrap();
    }
    bytes
}

/// Runs `body` in a new process of this program, which runs no other test. `test` is the full name of the calling test.
///
/// A test that measures the whole process needs this: `cargo test` runs a program's tests as threads of one process.
pub fn run_alone(test: &str, body: fn()) {
    if std::env::var_os(ALONE).is_some() {
        return body();
    }
    let mut again = Command::new(std::env::current_exe().expect("this program"));
    let output = again.args([test, "--exact", "--include-ignored"]).env(ALONE, "1").run_to_end();
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    // A wrong name runs no test, and succeeds.
    assert!(output.status.success() && said.contains(" 1 passed;"), "{test}, {}: {said}", output.status);
}

/// The environment variable that marks the new process.
const ALONE: &str = "PBCACHE_TEST_ALONE";

/// `target/PROFILE`, found from this program's path `target/PROFILE/build/PACKAGE/HASH/out/NAME`.
pub(crate) fn profile_folder() -> PathBuf {
    let program = std::env::current_exe().expect("this program");
    let build = program.ancestors().find(|folder| folder.ends_with("build"));
    build.and_then(|build| build.parent()).expect("a program below cargo's target folder").into()
}
