//! Commands on several keys, driven as the thread of a node drives them; and transactions over two counters that lie on any nodes.
//!
//! ```text
//!   pair<n>:   INCR a, and once that is answered, INCR b        MULTI INCR a INCR b EXEC        MULTI GET a GET b EXEC
//!
//!   so that a >= b at every moment, and whoever sees a < b has seen two moments
//! ```
//!
//! One of four such transactions holds nothing, like those of a node of peer protocol 6.
//!
//! Lives here: holders on their way. Not here: what they must have seen (`histories`, `queues`), the steps (`types::holding`).

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use pbcache::call::batch::{self, Batch, Runner};
use pbcache::call::images::Images;
use pbcache::call::{Done, Protocol, Random, flag};
use pbcache::cluster::{Ack, Origin};
use pbcache::command::{Call, Command, Value, Verb};
use pbcache::key::{Key, KeyName};
use pbcache::protocol::{Head, resp};
use pbcache::routing::Ticket;
use pbcache::time::Timestamp;
use pbcache::types;
use pbcache::types::holding::{self, Failure, Job, Nodes, Outcome, Request};
use pbcache::types::several::{self, Several, Trouble};

use super::typed;
use crate::clients::{Asked, Told};
use crate::controls::is_caught;
use crate::stories::coordinators::Way;
use crate::stories::plan_of;
use crate::world::{Plan, World};

/// Connections with greater numbers are those of holders to the nodes.
const FIRST: usize = 1 << 20;
/// How often a transaction that holds nothing begins anew because others write its keys.
const TRIES_MAX: u32 = 64;

/// The requests and replies between the steps of one lock holder and the world.
#[derive(Default)]
struct Mailbox {
    requests: Vec<Request>,
    replies: Vec<Option<Vec<u8>>>,
    now: Timestamp,
    elapsed_ms: u64,
    token: u64,
    was_overtaken: bool,
}

/// The ring as one holder sees it.
pub struct Wire(Rc<RefCell<Mailbox>>);

impl Nodes for Wire {
    fn ask(&mut self, requests: Vec<Request>) -> impl Future<Output = Vec<Vec<u8>>> {
        self.0.borrow_mut().replies = vec![None; requests.len()];
        self.0.borrow_mut().requests = requests;
        std::future::poll_fn(|_| {
            self.0.borrow().replies.iter().cloned().collect::<Option<_>>().map_or(Poll::Pending, Poll::Ready)
        })
    }

    fn run(&mut self, images: &mut HashMap<u8, Images>, batch: &Batch, transaction: Option<Protocol>) -> Outcome {
        let (now, calls) = (self.0.borrow().now, batch::calls(&batch.bytes));
        let mut runner = Runner { registry: types::built_in(), now, random: &mut Random(1), events: None };
        let mut answer = transaction.map_or_else(Vec::new, |_| format!("*{}\r\n", calls.clone().count()).into_bytes());
        for (call, words) in calls {
            match runner.run(call, words, images.entry(0).or_default(), &mut answer) {
                Ok(Done::Answered) => {}
                Ok(Done::Wait { patience_ms, .. }) => return Outcome::Waits(patience_ms, b"*-1\r\n".into()),
                Err(fault) => runner.refuse(call, &fault, &mut answer),
            }
        }
        Outcome::Answered(answer)
    }

    fn begin_attempt(&mut self) -> u64 {
        self.0.borrow_mut().token += 1;
        self.0.borrow().token
    }

    fn elapsed_ms(&self) -> u64 {
        self.0.borrow().elapsed_ms
    }

    fn note_overtaken(&mut self) {
        self.0.borrow_mut().was_overtaken = true;
    }
}

/// A job under way, for a client `C`.
struct Holder<C> {
    client: C,
    node: usize,
    incarnation: u64,
    begun: u64,
    mailbox: Rc<RefCell<Mailbox>>,
    steps: Pin<Box<dyn Future<Output = Result<Outcome, Failure>>>>,
}

impl<C> Holder<C> {
    /// Goes on until the steps wait, and sends their requests through the cores that have the keys.
    fn go_on(&mut self, world: &mut World, connection: usize) -> Poll<Result<Outcome, Failure>> {
        self.mailbox.borrow_mut().now = world.clock(self.node);
        self.mailbox.borrow_mut().elapsed_ms = world.now - self.begun;
        let result = self.steps.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        for (slot, Request { key, call, value, words }) in (0..).zip(self.mailbox.borrow_mut().requests.drain(..)) {
            let key = Key::named(&key.name, key.database).unwrap();
            let command = Command { key, verb: Verb::Call(call), value: Value::Bytes(&value) };
            let origin = Origin::Connection(Ticket { connection: connection as u32, generation: 0, slot, descriptor: 0 });
            let core = usize::from(world.nodes[self.node].cores[0].routes.core_of(key.hash).0);
            let head = Head::Resp(resp::Head::raw());
            let taken = world.submit((self.node, core), origin, &command, head, &words);
            assert!(taken, "too much under way for so few clients");
        }
        result
    }
}

/// The end of a job.
pub struct Ended<C> {
    pub client: C,
    pub result: Result<Vec<u8>, Failure>,
    /// See `Nodes::note_overtaken`.
    pub was_overtaken: bool,
}

/// All jobs that are under way.
#[derive(Default)]
pub struct Holders<C> {
    running: BTreeMap<usize, Holder<C>>,
    begun: usize,
}

impl<C> Holders<C> {
    /// A client's job comes to a node.
    pub fn begin<F>(&mut self, world: &mut World, node: usize, client: C, steps: impl FnOnce(Wire) -> F)
    where
        F: Future<Output = Result<Outcome, Failure>> + 'static,
    {
        self.begun += 1;
        let mailbox = Rc::new(RefCell::new(Mailbox { token: (self.begun as u64) << 16, ..Mailbox::default() }));
        let (steps, incarnation) = (Box::pin(steps(Wire(mailbox.clone()))), world.nodes[node].incarnation);
        let mut holder = Holder { client, node, incarnation, begun: world.now, mailbox, steps };
        assert!(holder.go_on(world, FIRST + self.begun).is_pending(), "a job that asks no node");
        self.running.insert(FIRST + self.begun, holder);
    }

    /// A reply of a node. The end of its job, if that was the last one.
    pub fn answer(&mut self, world: &mut World, connection: usize, slot: u32, bytes: &[u8]) -> Option<Ended<C>> {
        let mut holder = self.running.remove(&connection)?;
        if world.nodes[holder.node].incarnation != holder.incarnation || !world.nodes[holder.node].alive {
            return None;
        }
        holder.mailbox.borrow_mut().replies[slot as usize] = Some(bytes.into());
        let Poll::Ready(result) = holder.go_on(world, connection) else {
            self.running.insert(connection, holder);
            return None;
        };
        let result = result.map(|(Outcome::Answered(bytes) | Outcome::Waits(_, bytes))| bytes);
        Some(Ended { client: holder.client, result, was_overtaken: holder.mailbox.borrow().was_overtaken })
    }
}

/// Commands that are written as `incr a; get b`.
pub fn batch_of(commands: &str) -> Batch {
    let (registry, mut batch) = (types::built_in(), Batch::default());
    for command in commands.split("; ") {
        let number = registry.find(command.split(' ').next().unwrap()).unwrap();
        let call = Call { number, writes: registry.spec(number).unwrap().flags & flag::WRITE != 0, ..Call::default() };
        batch.push(call, command.split(' ').map(typed::framed).collect::<String>().as_bytes());
    }
    batch
}

/// The counters of a pair.
pub fn names(pair: &str) -> [String; 2] {
    [format!("{pair}:a"), format!("{pair}:b")]
}

/// A waiter: a connection, and its request.
type Waits = ((usize, u32), u32);

/// The transactions on pairs that are under way.
#[derive(Default)]
pub struct Transactions {
    holders: Holders<Waits>,
    never_holds: bool,
}

impl Transactions {
    /// Whether answers over a connection are for one of them.
    pub fn has(connection: usize) -> bool {
        connection >= FIRST
    }

    /// A client's transaction comes to a node.
    pub fn begin(&mut self, world: &mut World, node: usize, waits: Waits, (pair, counts): (&str, bool)) {
        let name = if counts { "incr" } else { "get" };
        let batch = batch_of(&names(pair).map(|key| format!("{name} {key}")).join("; "));
        let keys = names(pair).map(|name| KeyName { database: 0, name: name.into_bytes().into() });
        let mistake = world.plan.mistake_of_several;
        let holds = !self.never_holds && mistake.is_none() && self.holders.begun % 4 != 3;
        self.holders.begin(world, node, waits, |mut wire| async move {
            let job = Job::new(types::built_in(), &batch, Some(Protocol::Resp2));
            if holds {
                return holding::execute(&mut wire, job).await;
            }
            for _ in 0..TRIES_MAX {
                let mut several = Several::new(keys.clone());
                several.mistake = mistake;
                match holding::without_holds(&mut wire, job, several).await {
                    Err(Failure::Trouble(Trouble::Changed)) => {}
                    result => return result,
                }
            }
            Err(Trouble::Changed.into())
        });
    }

    /// An answer of a node. What the client is told, if that was the last one.
    pub fn answer(
        &mut self,
        world: &mut World,
        (connection, _): (usize, u32),
        slot: u32,
        bytes: &[u8],
    ) -> Option<(Waits, Vec<u8>)> {
        let Ended { client, result, was_overtaken } = self.holders.answer(world, connection, slot, bytes)?;
        // Its answers are of two moments. `queues` checks that this takes a fault.
        let told = match if was_overtaken { Err(Trouble::Half.into()) } else { result } {
            Ok(bytes) | Err(Failure::Refused(bytes)) => bytes,
            Err(Failure::Trouble(trouble)) => format!("-{trouble:?}").into_bytes(),
        };
        Some((client, told))
    }
}

/// Parses the reply that a client gets to a transaction.
pub fn read(bytes: &[u8]) -> Told {
    let text = String::from_utf8_lossy(bytes);
    let trouble = |trouble: Trouble| text == format!("-{trouble:?}");
    let number = |text: &str| text.trim_start_matches(':').parse().ok();
    let mut lines = text.split("\r\n").filter(|line| !line.is_empty() && *line != "*2");
    let mut next = || match lines.next()? {
        "$-1" => Some(0),
        length if length.starts_with('$') => number(lines.next()?),
        line => number(line),
    };
    match (next(), next()) {
        _ if trouble(Trouble::Half) || trouble(Trouble::Changed) => Told::Part,
        _ if trouble(Trouble::Unknown) => Told::Interrupted,
        (Some(a), Some(b)) => Told::Pair(a, b),
        _ => Told::Failed(text.into()),
    }
}

fn several_sees(law: &str, mistake: several::Mistake) {
    let base = |plan: &mut Plan| (plan.typed, plan.ack) = (true, Ack::Live);
    is_caught(law, 0, base, |plan| plan.mistake_of_several = Some(mistake));
}

/// Symptom: after a failover, one key of a transaction on one hash tag had its write and the other lacked it. Cause: the link ended between
/// their frames. Cure: they form a unit.
#[test]
fn another_owner_gets_all_writes_of_a_transaction_on_one_tag_or_none() {
    let mut outcomes = BTreeMap::new();
    for seed in 0..600 {
        let (mut world, mut holders) = (World::new(plan_of(vec![1; 2], 2, None), seed), Holders::<()>::default());
        let [coordinator, other] = world.owners_of("tag")[..] else { panic!("two owners") };
        let mut write = |world: &mut World, letter: &str, ms: u64| {
            let batch = batch_of(&["a", "b"].map(|key| format!("set {{tag}}{key} {}", letter.repeat(30_000))).join("; "));
            holders.begin(world, coordinator, (), |mut wire| async move {
                holding::execute(&mut wire, Job::new(types::built_in(), &batch, Some(Protocol::Resp2))).await
            });
            let end = world.now + ms;
            while world.step(end) {
                for (connection, slot, bytes) in std::mem::take(&mut world.answers) {
                    holders.answer(world, connection.0, slot, &bytes);
                }
            }
        };
        write(&mut world, "o", 100);
        write(&mut world, "n", 1 + seed % 4);
        let now = world.clock(other);
        let engine = &mut world.nodes[other].cores[0].engine;
        let letters = ["{tag}a", "{tag}b"].map(|key| engine.copy_of(&Key::new(key.as_bytes()), now).unwrap().value.to_vec()[0]);
        *outcomes.entry(String::from_utf8(letters.into()).unwrap()).or_insert(0) += 1;
    }
    assert_eq!(Vec::from_iter(outcomes.keys()), ["nn", "oo"], "{outcomes:?}");
}

/// `one-moment`: the question for the second counter comes late, and both are counted meanwhile.
#[test]
fn keys_that_are_looked_at_once_are_caught() {
    let tell = |mistake| {
        let plan = Plan { mistake_of_several: mistake, ..plan_of(vec![1; 3], 1, None) };
        let (mut world, mut transactions, mut told) = (World::new(plan, 1), Transactions::default(), None);
        transactions.never_holds = true;
        let mut go_on = |world: &mut World, transactions: &mut Transactions, ms| {
            let end = world.now + ms;
            while world.step(end) {
                for (connection, place, bytes) in std::mem::take(&mut world.answers) {
                    let answer = if Transactions::has(connection.0) { Some((connection, place)) } else { None };
                    let over = answer.and_then(|(connection, place)| transactions.answer(world, connection, place, &bytes));
                    told = over.map(|(_, bytes)| read(&bytes)).or(told.take());
                }
            }
            told.clone()
        };
        let lies_apart = |pair: &String| names(pair).map(|name| world.owners_of(&name)[0]) == [0, 1];
        let pair = (0..).map(|number| format!("pair{number}")).find(lies_apart).unwrap();
        transactions.begin(&mut world, 2, ((0, 0), 0), (&pair, false));
        assert_eq!(go_on(&mut world, &mut transactions, 500), Some(Told::Pair(0, 0)));
        world.delay_all(Way::Questions((2, 0), 1), 100);
        transactions.begin(&mut world, 2, ((0, 0), 0), (&pair, false));
        for (node, name) in names(&pair).iter().enumerate() {
            go_on(&mut world, &mut transactions, 20);
            world.request(node, 0, (0, 0), 1, typed::request(name, &Asked::Increment).as_bytes());
        }
        go_on(&mut world, &mut transactions, 1000)
    };
    assert_eq!(tell(None), Some(Told::Pair(1, 1)));
    assert_eq!(tell(Some(several::Mistake::LooksOnce)), Some(Told::Pair(0, 1)));
}

#[test]
#[ignore = "slow"]
fn keys_that_are_written_in_another_order_are_caught() {
    several_sees("one-moment", several::Mistake::Descends);
}

#[test]
#[ignore = "slow"]
fn a_transaction_that_says_that_it_has_written_what_others_wrote_is_caught() {
    several_sees("counts-linear", several::Mistake::RefusalIgnored);
}
