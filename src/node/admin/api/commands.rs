//! Sends the admin listener's commands directly to the key's core. In a ring, that core forwards them as for a client.
//!
//! No socket is involved, so they work whatever `--incoming_ip`, `--conn_limit` and `--protocol` allow. Replies are in the meta protocol
//! or in RESP, because a reply from another node arrives encoded.
//!
//! Lives here: the request to the core, and its reply. Not here: permissions (`admin::guard`), the JSON of a reply (`items`,
//! `browse`, `actions`).

use std::time::Duration;

use crossbeam_channel::{Sender, bounded};

use crate::buffer::Buffer;
use crate::command::{Call, Command, Reply, Value, Verb};
use crate::key::{self, Key, KeyName};
use crate::limits;
use crate::node::admin::App;
use crate::node::control::await_answer;
use crate::node::options::Options;
use crate::node::statistics::replica_info::travelling;
use crate::observe::Client;
use crate::protocol::{self, Framing, Head, Session, Step, resp};
use crate::runtime::core::{Core, upstream_writes};
use crate::time::Exptime;

/// Delay between two attempts on a busy core, and their maximum number. Together they equal a client's timeout for memory.
const BUSY_PAUSE: Duration = Duration::from_millis(10);
const TRIES_MAX: u32 = 500;

/// Returns the reason why the admin listener cannot access this stored key, if it cannot.
pub(in crate::node) fn refusal(app: &App, key: &[u8]) -> Option<&'static str> {
    let (place, name) = key::database_of(key);
    let sentence = "this key is ordered, and the admin listener reaches only the cache; use a client";
    app.facts.shared.databases.ordered.place_of(place, name).map(|_| sentence)
}

/// Executes `mg KEY v s f c t l`, and returns its reply; `None` if the core does not answer. Blocks.
pub(in crate::node) fn get(app: &App, key: &[u8]) -> Option<Vec<u8>> {
    ask_meta(app, Request { line: b"mg k v s f c t l\r\n", key: key.into(), value: Vec::new(), exptime: Exptime::NEVER })
}

/// Executes `ms KEY`, and returns its reply; `None` if the core does not answer. Blocks. With a `ttl_s` of 0, the item never
/// expires.
pub(super) fn set(app: &App, key: Vec<u8>, value: Vec<u8>, ttl_s: u32) -> Option<Vec<u8>> {
    // Beyond 30 days an exptime is a date.
    let since_s = if i64::from(ttl_s) > Exptime::RELATIVE_MAX { app.facts.shared.clock.now().seconds().0 } else { 0 };
    ask_meta(app, Request { line: b"ms k 0\r\n\r\n", key, value, exptime: Exptime(since_s.saturating_add(ttl_s).into()) })
}

/// Executes a Redis command that reads one key, and returns its reply; `None` if the core does not answer. Blocks. `command` is a
/// name of the registry, such as `memory|usage`.
pub(super) fn read(app: &App, command: &'static str, key: &KeyName, arguments: &[&str]) -> Option<Vec<u8>> {
    let mut words = Vec::new();
    let names = command.split('|').map(str::as_bytes);
    for word in names.chain([&*key.name]).chain(arguments.iter().map(|word| word.as_bytes())) {
        words.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    let (hash, name) = (key.routing_hash(), key.clone());
    ask(app, hash, move |core, sender| {
        let number = core.context.protocol.registry.find(command);
        // Without a sender, the caller stops waiting.
        let (Some(number), Some(key)) = (number, Key::named(&name.name, name.database)) else { return true };
        let verb = Verb::Call(Call { number, database: name.database, ..Call::default() });
        let framing = Framing { head: Head::Resp(resp::Head::raw()), words: b"" };
        submit(core, &Command { key, verb, value: Value::Bytes(&words) }, &framing, sender)
    })
}

#[derive(Clone)]
struct Request {
    /// A command line that gives the verb and the form of the reply. The other fields override its own, because a line cannot
    /// hold long keys.
    line: &'static [u8],
    key: Vec<u8>,
    value: Vec<u8>,
    exptime: Exptime,
}

fn ask_meta(app: &App, request: Request) -> Option<Vec<u8>> {
    let (hash, facts) = (travelling(&request.key).hash, app.facts.clone());
    ask(app, hash, move |core, sender| submit_meta(core, &facts.options, &request, sender))
}

/// Runs `submit` on the core of a routing hash until that core is not busy, and waits for the reply.
fn ask(
    app: &App,
    hash: u64,
    submit: impl FnOnce(&mut Core, Sender<Vec<u8>>) -> bool + Clone + Send + 'static,
) -> Option<Vec<u8>> {
    let Options { buckets, cores, .. } = app.facts.options;
    let core = key::core_of(key::bucket_of(hash, buckets), buckets, cores).into();
    for _ in 0..TRIES_MAX {
        let (submit, (sender, reply)) = (submit.clone(), bounded(1));
        if app.ways.cores.ask_one(core, move |core| submit(core, sender))? {
            return await_answer(&reply);
        }
        std::thread::sleep(BUSY_PAUSE);
    }
    None
}

fn submit_meta(core: &mut Core, options: &Options, request: &Request, sender: Sender<Vec<u8>>) -> bool {
    let mut session = Session::new(protocol::Options { cas_disabled: options.cas_disabled, ..protocol::Options::default() });
    let Step::Command { command, framing, .. } = session.step(request.line) else { return false };
    let mut command = Command { key: travelling(&request.key), ..command };
    if let Verb::Store(store) = &mut command.verb {
        let bytes = request.value.len();
        let fits = limits::item_total_bytes(request.key.len(), bytes) <= options.item_bytes_max as usize;
        command.value = if fits { Value::Bytes(&request.value) } else { Value::Dropped { bytes } };
        store.exptime = request.exptime;
    }
    submit(core, &command, &framing, sender)
}

/// Executes or forwards a command on its core. Returns false, with nothing done, if the core is busy.
fn submit(core: &mut Core, command: &Command<'_>, framing: &Framing<'_>, sender: Sender<Vec<u8>>) -> bool {
    if core.context.shard.cluster.is_some() {
        let origin = core.bridge.expect(sender);
        let is_taken = core.context.turn().is_some_and(|mut turn| turn.submit(origin, command, framing.head, framing.words));
        if !is_taken {
            core.bridge.forget(origin);
        }
        return is_taken;
    }
    let client = Client { descriptor: 0, meta: matches!(framing.head, Head::Text(_)) };
    if core.context.shard.engine.may_await(command) {
        let answer = move |_: &mut Core, reply: Buffer| _ = sender.send(reply.flatten());
        return upstream_writes::execute(&mut core.context, (command, framing), client, answer).is_none();
    }
    let reply = core.context.shard.execute(command, client, core.context.now);
    if matches!(reply, Reply::Busy) {
        return false;
    }
    let mut output = Buffer::default();
    protocol::encode(framing, command.key.bytes, &reply, &mut output);
    _ = sender.send(output.flatten());
    true
}
