//! `pbcache top`: what the admin page shows, in a terminal.
//!
//! ```text
//!   pbcache top [HOST[:PORT]] [--once] [--json]
//!
//!   events of the admin listener --feed--> Sample, one a second --screen--> lines --terminal--> until q, Ctrl-C or a signal
//! ```
//!
//! Reads what everybody may read, at the admin listener of any node. Without a terminal it prints once. Plain ANSI: the smallest crate for
//! terminals brings 31 others with it, a whole user interface 83; what is drawn here is lines of text.
//!
//! Lives here: words of the command line, the loop. Not here: how the node is asked (`feed`), lines (`screen`), the terminal (`terminal`).

mod feed;
mod screen;
mod terminal;

use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::{Arg, Command, ValueHint};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use serde_json::Value;

use self::feed::{Feed, Sample};
use self::screen::Screen;
use self::terminal::Terminal;
use super::usage;
use crate::node::options::{self, Refusal};
use crate::node::start::signals;

/// The admin listener's port.
const PORT_DEFAULT: u16 = 11280;
/// Exit codes.
const NOBODY_ANSWERS: u8 = 1;
const WRONG_WORDS: u8 = 2;
/// Pause before a node that does not answer is asked again.
const RETRY: Duration = Duration::from_secs(1);
/// Longest wait for the next figures: the screen then says that the node is silent.
const SILENCE: Duration = Duration::from_secs(3);

struct Words {
    address: String,
    once: bool,
    json: bool,
}

/// An event of a running screen.
enum News {
    Sample(Box<Sample>),
    /// The node does not answer: a sentence.
    Trouble(String),
    End,
}

/// Does what the words behind `pbcache top` say; returns the exit code.
pub fn run(words: impl Iterator<Item = String>) -> u8 {
    let words = match parse(words) {
        Ok(words) => words,
        Err(Refusal::Print(text)) => {
            print(&text);
            return 0;
        }
        Err(Refusal::Wrong(sentence)) => {
            eprintln!("pbcache: {sentence}");
            return WRONG_WORDS;
        }
    };
    let result = match words.once || words.json || !std::io::stdout().is_terminal() {
        true => print_samples(&words),
        false => watch(&words),
    };
    match result {
        Ok(()) => 0,
        Err(sentence) => {
            eprintln!("pbcache: {sentence}");
            NOBODY_ANSWERS
        }
    }
}

pub(super) fn command() -> Command {
    let detail = "HOST and PORT are those of the node's admin listener, 127.0.0.1:11280 by default. Press q to quit.";
    usage::command("top", "pbcache top [HOST[:PORT]] [OPTIONS]", "Show live statistics of a node and its ring.", detail)
        .arg(Arg::new("HOST").value_hint(ValueHint::Hostname))
        .arg(usage::switch("once", "Print once and exit. Without a terminal, text is always printed once."))
        .arg(usage::switch("json", "Print one JSON object each second."))
        .after_help("Exit codes: 0 success, 1 no answer, 2 wrong arguments.")
}

fn parse(words: impl Iterator<Item = String>) -> Result<Words, Refusal> {
    let matches = command().no_binary_name(true).try_get_matches_from(words);
    let matches = matches.map_err(|error| usage::refusal(&error, "see `pbcache top --help`"))?;
    let host = matches.get_one::<String>("HOST").map_or("127.0.0.1", String::as_str);
    Ok(Words {
        address: options::with_port(host, PORT_DEFAULT),
        once: matches.get_flag("once"),
        json: matches.get_flag("json"),
    })
}

/// Prints to standard output. False where its reader has gone.
fn print(text: &str) -> bool {
    let mut output = std::io::stdout();
    output.write_all(text.as_bytes()).and_then(|()| output.flush()).is_ok()
}

/// The first figures of which rates can be made as text, or all of them as JSON; the first ones only where that is asked for.
fn print_samples(words: &Words) -> Result<(), String> {
    let mut feed = Feed::connect(&words.address)?;
    let mut screen = Screen::default();
    loop {
        let sample = feed.next()?;
        let is_rated = sample.then.is_some();
        let text = match words.json {
            true => Some(format!("{}\n", json_of(&sample))),
            false if is_rated => {
                screen.take(sample);
                Some(screen.lines(usize::MAX, usize::MAX).iter().map(|line| format!("{}\n", line.text)).collect())
            }
            false => None,
        };
        let ends = text.is_some_and(|text| !print(&text) || !words.json || words.once);
        if ends {
            return Ok(());
        }
    }
}

fn json_of(sample: &Sample) -> Value {
    serde_json::json!({ "node": sample.node, "ring": sample.ring, "figures": sample.now, "nodes": sample.nodes })
}

/// Draws the figures until somebody has had enough.
fn watch(words: &Words) -> Result<(), String> {
    // Before any thread is started; the screen is put back where a signal ends this.
    signals::block();
    let feed = Feed::connect(&words.address)?;
    let terminal = Terminal::enter().map_err(|error| format!("the terminal cannot be used: {error}"))?;
    let (sender, news) = unbounded();
    let (of_feed, of_signals, address) = (sender.clone(), sender.clone(), words.address.clone());
    std::thread::spawn(move || follow(feed, &address, &of_feed));
    std::thread::spawn(move || {
        signals::wait();
        let _ = of_signals.send(News::End);
    });
    std::thread::spawn(move || {
        terminal::wait_for_end();
        let _ = sender.send(News::End);
    });
    draw(&terminal, &words.address, &news);
    Ok(())
}

fn draw(terminal: &Terminal, address: &str, news: &Receiver<News>) {
    let mut screen = Screen::default();
    loop {
        match news.recv_timeout(SILENCE) {
            Ok(News::Sample(sample)) => screen.take(*sample),
            Ok(News::Trouble(sentence)) => screen.trouble = Some(sentence),
            Ok(News::End) | Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => screen.trouble = Some(format!("{address} does not answer")),
        }
        let (columns, rows) = terminal.size();
        terminal.show(&screen.lines(columns, rows));
    }
}

/// Reads samples, and connects anew where the node does not answer.
fn follow(feed: Feed, address: &str, news: &Sender<News>) {
    let mut feed = Ok(feed);
    loop {
        let sample = feed.as_mut().map_err(|sentence: &mut String| sentence.clone()).and_then(Feed::next);
        let told = match sample {
            Ok(sample) => news.send(News::Sample(Box::new(sample))),
            Err(sentence) => {
                let told = news.send(News::Trouble(sentence));
                std::thread::sleep(RETRY);
                feed = Feed::connect(address);
                told
            }
        };
        if told.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<(String, bool, bool), Refusal> {
        parse(line.split_whitespace().map(String::from)).map(|words| (words.address, words.once, words.json))
    }

    #[test]
    fn a_node_is_named_by_its_host_or_not_at_all() {
        assert_eq!(parsed(""), Ok(("127.0.0.1:11280".into(), false, false)));
        assert_eq!(parsed("10.0.0.5 --once"), Ok(("10.0.0.5:11280".into(), true, false)));
        assert_eq!(parsed("--json cache-1:80"), Ok(("cache-1:80".into(), false, true)));
        assert!(matches!(parsed("--help"), Err(Refusal::Print(_))));
        assert!(parsed("--often").is_err() && parsed("a b").is_err());
    }
}
