//! A blocking Redis client whose commands and answers are plain text, and a bounded wait for a condition.
//!
//! Lives here: the client. Not here: the node that it asks.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use crate::wait::until;

/// A Redis client. An answer is a line: its strings, numbers and errors with spaces between them.
pub struct Redis(BufReader<TcpStream>);

impl Redis {
    pub fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(BufReader::new(stream))
    }

    /// A client that waits with this command.
    #[track_caller]
    pub fn waiting(address: &str, command: &str) -> Self {
        let (mut client, mut other) = (Self::connect(address), Self::connect(address));
        let id = client.ask("CLIENT ID");
        client.send(command);
        until(|| other.ask(&format!("CLIENT LIST ID {id}")).contains(" flags=b "));
        // One request behind it through the thread of waiters, and one through all cores: then all know of the wait.
        other.ask("MULTI; CONFIG GET port; EXEC; CLIENT LIST");
        client
    }

    /// Sends commands, separated by `; `, in one piece.
    pub fn send(&mut self, commands: &str) {
        let bytes: String = commands.split("; ").map(|command| array(&command.split(' ').collect::<Vec<_>>())).collect();
        self.0.get_mut().write_all(bytes.as_bytes()).unwrap();
    }

    /// Sends one command, whose words may contain spaces.
    pub fn send_words(&mut self, words: &[&str]) {
        self.0.get_mut().write_all(array(words).as_bytes()).unwrap();
    }

    /// The answer to such a command.
    pub fn call(&mut self, words: &[&str]) -> String {
        self.send_words(words);
        self.answer()
    }

    /// The answers to commands, separated as these are.
    pub fn ask(&mut self, commands: &str) -> String {
        self.send(commands);
        commands.split("; ").map(|_| self.answer()).collect::<Vec<_>>().join("; ")
    }

    /// The next answer; `closed` at the end of the connection.
    pub fn answer(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        match line.trim_end().split_at_checked(1) {
            None => "closed".into(),
            Some(("$" | "*", "-1")) => "nil".into(),
            Some((mark @ ("*" | "%"), count)) => {
                let count = count.parse::<usize>().unwrap() * if mark == "%" { 2 } else { 1 };
                (0..count).map(|_| self.answer()).collect::<Vec<_>>().join(" ")
            }
            Some(("$", length)) => {
                let mut bytes = vec![0; length.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut bytes).unwrap();
                String::from_utf8_lossy(&bytes[..bytes.len() - 2]).into()
            }
            Some((_, text)) => text.into(),
        }
    }

    /// The reply to a command, with its structure and its exact bytes. RESP2 only.
    pub fn value(&mut self, words: &[&[u8]]) -> Value {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
        self.0.get_mut().write_all(&bytes).unwrap();
        self.next_value()
    }

    /// The next reply, as `value` gives it.
    pub fn next_value(&mut self) -> Value {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        match line.trim_end().split_at_checked(1).expect("a reply, and not the end of the connection") {
            ("$" | "*", "-1") => Value::Null,
            ("*", count) => Value::List((0..count.parse().unwrap()).map(|_: usize| self.next_value()).collect()),
            ("$", length) => {
                let mut bytes = vec![0; length.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut bytes).unwrap();
                bytes.truncate(bytes.len() - 2);
                Value::Text(bytes)
            }
            (":", number) => Value::Number(number.parse().unwrap()),
            ("-", text) => Value::Error(text.into()),
            (_, text) => Value::Text(text.into()),
        }
    }

    /// Leaves, as far as the node can tell, and returns what was sent to it all the same.
    pub fn leave(mut self) -> String {
        self.0.get_ref().shutdown(Shutdown::Write).unwrap();
        self.answer()
    }
}

/// A reply in RESP2.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    Null,
    Number(i64),
    Text(Vec<u8>),
    Error(String),
    List(Vec<Value>),
}

impl Value {
    #[track_caller]
    pub fn bytes(&self) -> &[u8] {
        let Self::Text(bytes) = self else { panic!("{self:?} is no string") };
        bytes
    }

    #[track_caller]
    pub fn into_list(self) -> Vec<Self> {
        let Self::List(values) = self else { panic!("{self:?} is no array") };
        values
    }
}

impl std::fmt::Debug for Value {
    fn fmt(&self, output: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Null => write!(output, "nil"),
            Self::Number(number) => write!(output, "{number}"),
            Self::Text(bytes) => write!(output, "\"{}\"", bytes.escape_ascii()),
            Self::Error(text) => write!(output, "-{text}"),
            Self::List(values) => output.debug_list().entries(values).finish(),
        }
    }
}

fn array(words: &[&str]) -> String {
    words.iter().fold(format!("*{}\r\n", words.len()), |bytes, word| bytes + &format!("${}\r\n{word}\r\n", word.len()))
}

const PATIENCE: Duration = Duration::from_secs(30);
