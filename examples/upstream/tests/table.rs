//! The example as its users see it: a memcached client in front, the table behind.
#![allow(clippy::disallowed_methods)] // a test may connect

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rusqlite::{Connection, OptionalExtension};
use support::process::Process;

/// Dropping it is a crash.
struct Program {
    _process: Process,
    client: BufReader<TcpStream>,
}

impl Program {
    fn start(file: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_upstream"));
        let mut process = Process::spawn(command.arg(file).arg("127.0.0.1:0").stdout(Stdio::piped()));
        let stream = TcpStream::connect(process.first_line().trim_end()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        Self { _process: process, client: BufReader::new(stream) }
    }

    /// The lines of the reply, joined by `|`.
    fn ask(&mut self, request: &str) -> String {
        self.client.get_mut().write_all(format!("{request}\r\nmn\r\n").as_bytes()).unwrap();
        (&mut self.client).lines().map(Result::unwrap).take_while(|line| line != "MN").collect::<Vec<_>>().join("|")
    }
}

#[test]
fn clients_read_and_write_the_table() {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("users-{}.db", std::process::id()));
    _ = std::fs::remove_file(&file);
    let mut program = Program::start(&file);
    let table = Connection::open(&file).unwrap();
    let row = |id: &str| {
        table.query_row("SELECT profile FROM users WHERE id = ?", [id], |row| row.get::<_, String>(0)).optional().unwrap()
    };

    let ada = r#"VALUE user:1 0 14|{"name":"Ada"}|END"#;
    assert_eq!(program.ask("get user:1 user:2"), ada);
    table.execute("UPDATE users SET profile = '{}'", []).unwrap();
    assert_eq!(program.ask("get user:1"), ada, "the second read is a hit");

    assert_eq!(program.ask("set user:2 5 0 3\r\n[2]"), "STORED");
    assert!(program.ask("set user:2 0 0 4\r\nnope").starts_with("SERVER_ERROR"));
    assert_eq!(row("2").as_deref(), Some("[2]"));
    assert_eq!(program.ask("get user:2"), "VALUE user:2 5 3|[2]|END");
    assert_eq!((program.ask("delete user:1").as_str(), row("1")), ("DELETED", None));

    drop(program);
    assert_eq!(Program::start(&file).ask("get user:1 user:2"), "VALUE user:2 5 3|[2]|END");
    std::fs::remove_file(&file).unwrap();
}
