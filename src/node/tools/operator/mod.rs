//! `pbcache ring ..`: asks a running node about its ring, or tells it what to do.
//!
//! ```text
//!   words --> one node, any will do --> JSON --> a screen for people (`text`), or as it came (--json)
//! ```
//!
//! What is about another node is passed on by the one that is asked, at the address that its table has. Exit codes: 0 done or so, 1 refused or
//! not in time, 2 the words make no sense or nobody answers.
//!
//! Lives here: words of the command line, waiting. Not here: what a node does (`orders`), how it is asked (`exchange`).

mod copy;
mod text;

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::node::control::exchange::{self, AskError, Caller, PeerReply};
use crate::node::control::units::grouped;
use crate::node::options;
use crate::node::ring::members::LogLine;
use crate::node::ring::orders::Outcome;
use crate::node::ring::secret;
use crate::node::ring::settling::{self, Standing};
use crate::node::ring::status::{Explained, NodeNow, Status};
use crate::peer::frame::MemberVerb;
use crate::peer::handshake::key_of;
use crate::peer::refusal::Cause;

/// Said where somebody asks for help, and where the words make no sense.
const USAGE: &str = "\
pbcache ring: look at a ring of nodes while it runs, and change it. Any node will do.

  status [HOST]            every node with its share and figures, and the change under way
  log [HOST]               the last changes
  wait settled [SECONDS]   until every member is there, nothing changes and nobody lacks anything (60 s)
  wait ready [SECONDS]     until the node has all that it is to own, and no member refuses it
  leave [ID]               hand everything over, and end
  remove ID                write a node off that is gone for good
  weight [ID] N            own N times as much as a node of weight 1
  zone [ID] NAME           keep copies apart from those of the same zone; - for none
  redundancy N             copies of every item
  pace N                   items that each core hands over in a second; 0 for no bound, default for --handoff_rate
  cancel [ID]              take back the change under way, or that of a node
  copy HOST[:PORT]         add the items of memcached clients from the ring of HOST, of any release, to this one

  --node HOST[:PORT]       which node is asked (127.0.0.1:11211)
  --plan                   tell what would move, how long that takes and what speaks against it; change nothing
  --force                  in spite of what speaks against it
  --json                   for programs
  --cluster_name NAME, --cluster_secret_file FILE      as the node was started with

Exit codes: 0 done, or so; 1 refused, or not in time; 2 nobody answers, or the words make no sense.";
/// What `wait` waits where no time is given, in seconds.
const WAIT_DEFAULT_S: u64 = 60;
/// How often it asks.
const WAIT_LOOK: Duration = Duration::from_millis(200);
/// Longest wait for an answer: the node that is asked may ask others first.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same where it is to do something: longer than it waits itself for the node that it passes the order on to.
const ORDER_PATIENCE: Duration = Duration::from_secs(40);
/// memcached's port.
const PORT_DEFAULT: u16 = 11211;

/// What a command line has come to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// What is to be printed: to standard output, or to standard error where it went wrong and people read it.
    pub text: String,
    /// The exit code.
    pub code: u8,
    /// It is for standard output.
    pub is_answer: bool,
}

struct Words {
    words: Vec<String>,
    node: String,
    is_forced: bool,
    is_plan: bool,
    is_json: bool,
    caller: Caller,
    /// Of the secret as release 0.1.0 reads its file.
    literal_key: Option<[u8; 32]>,
}

/// Why there is no answer.
enum Trouble {
    /// The node does not do it.
    Refused(String),
    /// Nobody answers as a node.
    Silent(String),
}

/// Does what the words behind `pbcache ring` say.
pub fn run(words: impl Iterator<Item = String>) -> Done {
    let words: Vec<String> = words.collect();
    if words.is_empty() || words.iter().any(|word| word == "--help" || word == "-h") {
        return Done { text: USAGE.into(), code: 0, is_answer: true };
    }
    let parsed = match parse(words.into_iter()) {
        Ok(parsed) => parsed,
        Err(sentence) => return Done { text: format!("pbcache ring: {sentence}"), code: 2, is_answer: false },
    };
    let words: Vec<&str> = parsed.words.iter().map(String::as_str).collect();
    let told = match words[..] {
        ["wait", what @ ("ready" | "settled")] => return wait(&parsed, what, WAIT_DEFAULT_S),
        ["wait", what @ ("ready" | "settled"), seconds] => match seconds.parse() {
            Ok(seconds) => return wait(&parsed, what, seconds),
            Err(_) => return senseless(&parsed, &format!("{seconds} is no number of seconds")),
        },
        ["status"] => told(&parsed, text::explained),
        ["copy", _] if parsed.is_plan => return senseless(&parsed, "copy has no --plan"),
        ["copy", source] => copied(&parsed, source),
        ["log"] => told(&parsed, |log: &Vec<LogLine>| text::log(log)),
        ["leave" | "cancel"]
        | ["leave" | "cancel" | "weight" | "zone" | "redundancy" | "pace" | "remove", _]
        | ["weight" | "zone", _, _] => told(&parsed, |outcome: &Outcome| text::outcome(outcome)),
        _ => {
            return senseless(
                &parsed,
                &format!("there is no order '{}'; pbcache ring --help tells which there are", words.join(" ")),
            );
        }
    };
    match told {
        Ok(text) => Done { text, code: 0, is_answer: true },
        Err(trouble) => sad(&parsed, trouble),
    }
}

/// Copies another ring into that of the node, and tells the counts.
fn copied(words: &Words, source: &str) -> Result<String, Trouble> {
    let counts = copy::run(&options::with_port(source, PORT_DEFAULT), &words.node)
        .map_err(|why| Trouble::Refused(format!("{why}; the copy is not complete, and may be run again")))?;
    let [copied, present, skipped] = [counts.copied, counts.present, counts.skipped].map(grouped);
    Ok(match words.is_json {
        true => json!(counts).to_string(),
        false => format!("{copied} items copied, {present} there already, {skipped} gone or not readable by memcached clients"),
    })
}

fn senseless(words: &Words, why: &str) -> Done {
    sad(words, Trouble::Silent(why.into()))
}

fn sad(words: &Words, trouble: Trouble) -> Done {
    let (name, why, code) = match trouble {
        Trouble::Refused(why) => ("refused", why, 1),
        Trouble::Silent(why) => ("trouble", why, 2),
    };
    match (words.is_json, name) {
        (true, _) => Done { text: json!({ name: why }).to_string(), code, is_answer: true },
        (false, "refused") => Done { text: format!("refused: {why}"), code, is_answer: false },
        (false, _) => Done { text: format!("pbcache ring: {why}"), code, is_answer: false },
    }
}

fn parse(words: impl Iterator<Item = String>) -> Result<Words, String> {
    let (mut plain, mut node) = (Vec::new(), "127.0.0.1".to_string());
    let (mut is_forced, mut is_plan, mut is_json) = (false, false, false);
    let (mut cluster, mut file) = ("pbcache".to_string(), None);
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let (name, given) = word.split_once('=').map_or((word.as_str(), None), |(name, value)| (name, Some(value.to_string())));
        let mut value = || given.clone().or_else(|| words.next()).ok_or_else(|| format!("{name} needs a value"));
        match name.replace('-', "_").as_str() {
            "__node" => node = value()?,
            "__cluster_name" => cluster = value()?,
            "__cluster_secret_file" => file = Some(PathBuf::from(value()?)),
            "__force" => is_forced = true,
            "__plan" => is_plan = true,
            "__json" => is_json = true,
            _ if name.starts_with("--") => {
                return Err(format!("there is no option {name}; pbcache ring --help tells which there are"));
            }
            _ if word.split_whitespace().count() != 1 => return Err(format!("'{word}' is no name: it has spaces, or nothing")),
            _ => plain.push(word),
        }
    }
    let secret = secret::read_file(file.as_deref()).map_err(|error| error.0)?;
    let literal = file.as_deref().and_then(|file| secret::read_literally(file).ok());
    if matches!(&plain[..], [order, _] if order == "status" || order == "log") {
        node = plain.remove(1);
    }
    let (caller, literal_key) = (exchange::visitor(cluster, secret.as_deref(), PATIENCE)?, literal.as_deref().map(key_of));
    Ok(Words { words: plain, node: options::with_port(&node, PORT_DEFAULT), is_forced, is_plan, is_json, caller, literal_key })
}

/// Asks the node, and shows what it tells.
fn told<T: DeserializeOwned>(words: &Words, show: impl Fn(&T) -> String) -> Result<String, Trouble> {
    let flags = [(words.is_forced, " --force"), (words.is_plan, " --plan")];
    let flags: String = flags.iter().filter(|(is, _)| *is).map(|(_, flag)| *flag).collect();
    let answer = ask(words, &format!("{}{flags}", words.words.join(" ")))?;
    match words.is_json {
        true => Ok(answer.to_string()),
        false => read(answer).map(|told| show(&told)),
    }
}

fn read<T: DeserializeOwned>(answer: Value) -> Result<T, Trouble> {
    serde_json::from_value(answer)
        .map_err(|_| Trouble::Silent("the node is of another version; use the pbcache that it runs".into()))
}

fn ask(words: &Words, order: &str) -> Result<Value, Trouble> {
    let is_question = words.words.first().is_some_and(|word| ["status", "log", "wait"].contains(&word.as_str()));
    let patience = if is_question { PATIENCE } else { ORDER_PATIENCE };
    let ask = |caller: &Caller| Caller { patience, ..caller.clone() }.try_ask(&words.node, MemberVerb::Order, order.as_bytes());
    match ask(&words.caller).or_else(|why| second_caller(words, &why, is_question).map_or(Err(why), |caller| ask(&caller))) {
        Ok(PeerReply::Text(text)) => serde_json::from_str(&text)
            .map_err(|_| Trouble::Silent("the node is of another version; use the pbcache that it runs".into())),
        Ok(PeerReply::Refused(why)) => Err(Trouble::Refused(why)),
        Ok(PeerReply::Table(_)) => Err(Trouble::Silent(format!("{} answers something else", words.node))),
        Err(error) => Err(Trouble::Silent(error.at(&words.node))),
    }
}

/// A caller that may pass a handshake which was refused for this reason.
fn second_caller(words: &Words, error: &AskError, is_question: bool) -> Option<Caller> {
    let &AskError::Handshake(cause, _) = error else { return None };
    if cause == Cause::WrongSecret && words.literal_key != words.caller.key {
        return Some(Caller { key: words.literal_key, ..words.caller.clone() });
    }
    // An explicit list admits only its own addresses, and the system calls all of 127/8 from 127.0.0.1.
    let ip = words.node.parse::<SocketAddr>().ok()?.ip();
    let is_stranger = is_question && ip.is_loopback() && cause == Cause::UnknownAddress;
    is_stranger.then(|| Caller { source: Some(ip), ..words.caller.clone() })
}

/// Whether the node is ready, and for `settled` whether its ring is settled.
fn standing(words: &Words, what: &str) -> Result<Standing, Trouble> {
    let mut standing: Standing = read(ask(words, if what == "ready" { "is --here" } else { "is" })?)?;
    if what == "settled" && standing.settled && standing.view.is_none() {
        // A node of release 0.1.0 says yes while a member is down: the members are asked from here.
        let status: Status = read(ask(words, "status")?)?;
        let owners: Vec<&NodeNow> = status.nodes.iter().filter(|node| node.state == "normal").collect();
        let caller = Caller { key: words.literal_key, patience: exchange::PATIENCE, ..words.caller.clone() };
        let reasons = exchange::at_once(&owners, |node| {
            let address = if node.id == status.me { &words.node } else { &node.address };
            settling::of_member(&caller, (&node.id, address), &status.view)
        });
        reasons.into_iter().flatten().for_each(|reason| standing.wait_for(reason));
    }
    Ok(standing)
}

/// Asks until it is so. Where somebody looks at it, with a bar.
fn wait(words: &Words, what: &str, seconds: u64) -> Done {
    let (begun, limit) = (Instant::now(), Duration::from_secs(seconds));
    let bar = (std::io::stdout().is_terminal() && !words.is_json).then(bar);
    let done = |text: String, code| Done { text, code, is_answer: code == 0 || words.is_json };
    loop {
        let asked = standing(words, what);
        if asked.as_ref().is_ok_and(|told| if what == "ready" { told.ready } else { told.settled }) {
            bar.iter().for_each(ProgressBar::finish_and_clear);
            return done(if words.is_json { json!({ what: true }).to_string() } else { what.into() }, 0);
        }
        if let Err(Trouble::Refused(why)) = &asked
            && *why != exchange::BUSY
        {
            bar.iter().for_each(ProgressBar::finish_and_clear);
            return sad(words, Trouble::Refused(why.clone()));
        }
        let waits_for = asked.map_or_else(|(Trouble::Refused(why) | Trouble::Silent(why))| vec![why], |told| told.waits_for);
        if begun.elapsed() >= limit {
            bar.iter().for_each(ProgressBar::finish_and_clear);
            if words.is_json {
                return done(json!({ what: false, "waits_for": waits_for }).to_string(), 1);
            }
            return match ask(words, "status").and_then(read::<Status>) {
                Ok(status) => {
                    let status = Status { settled: status.settled && waits_for.is_empty(), ..status };
                    done(format!("not {what} after {seconds} s\n{}", text::explained(&Explained { status, waits_for })), 1)
                }
                Err(trouble) => Done { code: 1, ..sad(words, trouble) },
            };
        }
        if let Some(bar) = &bar {
            let reason = waits_for.into_iter().next().unwrap_or_else(|| format!("not {what} yet"));
            show(bar, &ask(words, "status").and_then(read::<Status>), reason);
        }
        std::thread::sleep(WAIT_LOOK);
    }
}

fn bar() -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(1000), ProgressDrawTarget::stdout());
    // The template is checked by a test.
    ProgressStyle::with_template(BAR).into_iter().for_each(|style| bar.set_style(style.progress_chars("=> ")));
    bar
}

/// As indicatif has it.
const BAR: &str = "[{bar:30}] {msg}";

fn show(bar: &ProgressBar, status: &Result<Status, Trouble>, reason: String) {
    match status {
        Ok(status) => {
            bar.set_position((1000.0 * text::done_part(status)) as u64);
            bar.set_message(text::change_line(status).unwrap_or(reason));
        }
        Err(Trouble::Refused(why) | Trouble::Silent(why)) => bar.set_message(why.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(line: &str) -> Done {
        super::run(line.split(' ').map(String::from))
    }

    #[test]
    fn words_that_make_no_sense_are_told_so() {
        for line in ["stat", "weight", "leave a b", "wait", "wait settled x", "status --nod 5", "pace", "weight 3 --node"] {
            let done = run(line);
            assert!(done.code == 2 && !done.is_answer && done.text.starts_with("pbcache ring: "), "{line}: {done:?}");
        }
        let done = run("stat --json");
        assert!(done.code == 2 && done.text.starts_with("{\"trouble\":"), "{done:?}");
        assert!(run("--help").text.contains("zone [ID] NAME") && run("status -h").code == 0);
        assert!(ProgressStyle::with_template(BAR).is_ok());
    }

    #[test]
    fn silence_is_told_from_a_refusal() {
        // Nobody listens on port 1 of this address.
        let done = run("status --node 127.99.99.99:1");
        assert!(done.code == 2 && done.text.contains("127.99.99.99:1"), "{done:?}");
    }
}
