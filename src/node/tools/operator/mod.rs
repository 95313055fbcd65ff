//! `pbcache ring ..`: asks a running node about its ring, or tells it what to do.
//!
//! ```text
//!   words --> one node, any will do --> JSON --> a screen for people (`text`), or as it came (--json)
//! ```
//!
//! A node passes an order about another node on to that node.
//!
//! Lives here: sending orders, waiting, exit codes. Not here: the command line (`arguments`), the node's part (`orders`), the link (`control::rpc`).

mod arguments;
mod copy;
mod ordered;
mod shrink;
mod text;

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::arguments::Arguments;
pub(super) use self::arguments::command;
use self::shrink::Shrink;
use crate::node::control::rpc::{self, AskError, Caller, PeerReply, RpcClient};
use crate::node::options::{self, Refusal};
use crate::node::ring::members::LogLine;
use crate::node::ring::orders::Outcome;
use crate::node::ring::pins::PinNow;
use crate::node::ring::secret;
use crate::node::ring::settling::{self, Standing};
use crate::node::ring::status::{Explained, NodeNow, Status};
use crate::peer::handshake::key_of;
use crate::peer::refusal::Cause;

/// The default timeout of `wait`, in seconds.
const WAIT_DEFAULT_S: u64 = 60;
/// How often it asks.
const WAIT_LOOK: Duration = Duration::from_millis(200);
/// Longest wait for an answer: the node that is asked may ask others first.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The same where it is to do something: longer than it waits itself for the node that it passes the order on to.
const ORDER_TIMEOUT: Duration = Duration::from_secs(40);
/// memcached's port.
const PORT_DEFAULT: u16 = 11211;

/// The result of a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// The text to print: to standard output, or to standard error where it went wrong and people read it.
    pub text: String,
    /// The exit code.
    pub code: u8,
    /// It is for standard output.
    pub is_answer: bool,
}

/// An order with the means to send it.
struct Request {
    arguments: Arguments,
    caller: Caller,
    /// Of the secret as release 0.1.0 reads its file.
    literal_key: Option<[u8; 32]>,
}

/// Why there is no answer.
enum Trouble {
    /// The node does not do it.
    Refused(String),
    /// No node answers, or none was asked.
    Silent(String),
}

/// Runs `pbcache ring` with the words that follow it.
pub fn run(words: impl Iterator<Item = String>) -> Done {
    let words: Vec<String> = words.collect();
    let request = match Arguments::parse(&words).and_then(|arguments| prepare(arguments).map_err(Refusal::Wrong)) {
        Ok(request) => request,
        Err(Refusal::Print(text)) => return Done { text, code: 0, is_answer: true },
        Err(Refusal::Wrong(sentence)) => return failure(words.iter().any(|word| word == "--json"), Trouble::Silent(sentence)),
    };
    let order: Vec<&str> = request.arguments.order.iter().map(String::as_str).collect();
    let told = match order[..] {
        ["wait", state, ref seconds @ ..] => {
            return wait(&request, state, seconds.first().and_then(|text| text.parse().ok()).unwrap_or(WAIT_DEFAULT_S));
        }
        ["shrink", prefix, before, after, ref seconds @ ..] => {
            shrunk(&request, prefix, [before, after], seconds.first().copied())
        }
        ["status"] => told(&request, text::explained),
        ["log"] => told(&request, |log: &Vec<LogLine>| text::log(log)),
        ["pins"] => told(&request, |pins: &Vec<PinNow>| text::pins(pins)),
        ["settings"] => told(&request, text::settings),
        ["ordered"] => told(&request, ordered::overview),
        ["ordered", _] => told(&request, ordered::recovery),
        ["copy", _] if request.arguments.is_plan => Err(Trouble::Silent("copy has no --plan".into())),
        ["copy", source] => copy::run(&request, source),
        _ => told::<Outcome>(&request, text::outcome),
    };
    match told {
        Ok(text) => Done { text, code: 0, is_answer: true },
        Err(trouble) => failure(request.arguments.is_json, trouble),
    }
}

fn prepare(mut arguments: Arguments) -> Result<Request, String> {
    arguments.node = options::with_port(&arguments.node, PORT_DEFAULT);
    let file = arguments.secret_file.as_deref();
    let secret = secret::read_file(file).map_err(|error| error.0)?;
    let literal_key = file.and_then(|file| secret::read_literally(file).ok()).as_deref().map(key_of);
    let caller = rpc::visitor(arguments.cluster_name.clone(), secret.as_deref(), TIMEOUT)?;
    Ok(Request { arguments, caller, literal_key })
}

/// Retires the nodes from a number on. The parser has checked the numbers.
fn shrunk(request: &Request, prefix: &str, counts: [&str; 2], seconds: Option<&str>) -> Result<String, Trouble> {
    let [before_count, after_count] = counts.map(|text| text.parse().unwrap_or(u64::MAX));
    let seconds = seconds.and_then(|text| text.parse().ok()).unwrap_or(WAIT_DEFAULT_S);
    Shrink { prefix, before_count, after_count, seconds }.run(request)?;
    Ok(if request.arguments.is_json { json!({ "done": true }).to_string() } else { "done".into() })
}

fn failure(is_json: bool, trouble: Trouble) -> Done {
    let (field, prefix, why, code) = match trouble {
        Trouble::Refused(why) => ("refused", "refused", why, 1),
        Trouble::Silent(why) => ("trouble", "pbcache ring", why, 2),
    };
    let text = if is_json { json!({ field: why }).to_string() } else { format!("{prefix}: {why}") };
    Done { text, code, is_answer: is_json }
}

/// Asks the node, and shows what it tells.
fn told<T: DeserializeOwned>(request: &Request, show: impl Fn(&T) -> String) -> Result<String, Trouble> {
    let flags = [(request.arguments.is_forced, " --force"), (request.arguments.is_plan, " --plan")];
    let flags: String = flags.iter().filter(|(is, _)| *is).map(|(_, flag)| *flag).collect();
    let answer = ask(request, &format!("{}{flags}", request.arguments.order.join(" ")))?;
    match request.arguments.is_json {
        true => Ok(answer.to_string()),
        false => read(answer).map(|told| show(&told)),
    }
}

fn read<T: DeserializeOwned>(answer: Value) -> Result<T, Trouble> {
    serde_json::from_value(answer)
        .map_err(|_| Trouble::Silent("the node runs another version; use the pbcache program of that version".into()))
}

fn ask(request: &Request, order: &str) -> Result<Value, Trouble> {
    let is_question = request
        .arguments
        .order
        .first()
        .is_some_and(|word| ["status", "log", "pins", "settings", "wait", "shrink"].contains(&word.as_str()));
    let is_about_groups = request.arguments.order.first().is_some_and(|word| word == "ordered");
    let timeout = if is_question { TIMEOUT } else { ORDER_TIMEOUT };
    let ask = |caller: &Caller| {
        let client = RpcClient::outside_node(Caller { patience: timeout, ..caller.clone() });
        client.call(&request.arguments.node, rpc::Request::Order(order.as_bytes()))
    };
    match ask(&request.caller)
        .or_else(|why| second_caller(request, &why, is_question || is_about_groups).map_or(Err(why), |caller| ask(&caller)))
    {
        Ok(PeerReply::Text(text)) => serde_json::from_str(&text)
            .map_err(|_| Trouble::Silent("the node runs another version; use the pbcache program of that version".into())),
        Ok(PeerReply::Refused(why)) => Err(Trouble::Refused(why)),
        Ok(PeerReply::Table(_)) => {
            Err(Trouble::Silent(format!("{} sent an unexpected answer; check its version", request.arguments.node)))
        }
        Err(error) => Err(Trouble::Silent(error.at(&request.arguments.node))),
    }
}

/// A caller that may pass a handshake which was refused for this reason.
fn second_caller(request: &Request, error: &AskError, is_question: bool) -> Option<Caller> {
    let &AskError::Handshake(cause, _) = error else { return None };
    if cause == Cause::WrongSecret && request.literal_key != request.caller.key {
        return Some(Caller { key: request.literal_key, ..request.caller.clone() });
    }
    // An explicit list admits only its own addresses, and the system calls all of 127/8 from 127.0.0.1.
    let ip = request.arguments.node.parse::<SocketAddr>().ok()?.ip();
    let is_stranger = is_question && ip.is_loopback() && cause == Cause::UnknownAddress;
    is_stranger.then(|| Caller { source: Some(ip), ..request.caller.clone() })
}

/// Whether the node is ready, and for `settled` whether its ring is settled.
fn standing(request: &Request, what: &str) -> Result<Standing, Trouble> {
    let mut standing: Standing = read(ask(request, if what == "ready" { "is --here" } else { "is" })?)?;
    if what == "settled" && standing.settled && standing.view.is_none() {
        // A node of release 0.1.0 says yes while a member is down: the members are asked from here.
        let status: Status = read(ask(request, "status")?)?;
        let owners: Vec<&NodeNow> = status.nodes.iter().filter(|node| node.state == "normal").collect();
        let client =
            RpcClient::outside_node(Caller { key: request.literal_key, patience: rpc::PATIENCE, ..request.caller.clone() });
        let reasons = rpc::at_once(&owners, |node| {
            let address = if node.id == status.me { &request.arguments.node } else { &node.address };
            settling::of_member(&client, (&node.id, address), &status.view)
        });
        reasons.into_iter().flatten().for_each(|reason| standing.wait_for(reason));
    }
    Ok(standing)
}

/// Asks until it is so. Where somebody looks at it, with a bar.
fn wait(request: &Request, what: &str, seconds: u64) -> Done {
    let (begun, limit) = (Instant::now(), Duration::from_secs(seconds));
    let bar = (std::io::stdout().is_terminal() && !request.arguments.is_json).then(bar);
    let done = |text: String, code| Done { text, code, is_answer: code == 0 || request.arguments.is_json };
    loop {
        let asked = standing(request, what);
        if asked.as_ref().is_ok_and(|told| if what == "ready" { told.ready } else { told.settled }) {
            bar.iter().for_each(ProgressBar::finish_and_clear);
            return done(if request.arguments.is_json { json!({ what: true }).to_string() } else { what.into() }, 0);
        }
        if let Err(Trouble::Refused(why)) = &asked
            && *why != rpc::BUSY
        {
            bar.iter().for_each(ProgressBar::finish_and_clear);
            return failure(request.arguments.is_json, Trouble::Refused(why.clone()));
        }
        let waits_for = asked.map_or_else(|(Trouble::Refused(why) | Trouble::Silent(why))| vec![why], |told| told.waits_for);
        if begun.elapsed() >= limit {
            bar.iter().for_each(ProgressBar::finish_and_clear);
            if request.arguments.is_json {
                return done(json!({ what: false, "waits_for": waits_for }).to_string(), 1);
            }
            return match ask(request, "status").and_then(read::<Status>) {
                Ok(status) => {
                    let status = Status { settled: status.settled && waits_for.is_empty(), ..status };
                    done(
                        format!(
                            "not {what} after {seconds} s\n{}",
                            text::explained(&Explained {
                                status,
                                waits_for,
                                users_differ: Vec::new(),
                                upstreams_differ: Vec::new(),
                                pins: Vec::new(),
                                ordered: None
                            })
                        ),
                        1,
                    )
                }
                Err(trouble) => Done { code: 1, ..failure(request.arguments.is_json, trouble) },
            };
        }
        if let Some(bar) = &bar {
            let reason = waits_for.into_iter().next().unwrap_or_else(|| format!("not {what} yet"));
            show(bar, &ask(request, "status").and_then(read::<Status>), reason);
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
