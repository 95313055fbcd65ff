//! The program and the options of a simulated node: its protocol, its table of commands, its longest item.
//!
//! A node of protocol 6 is this library without an offer, and with that release's table. The real one takes a command's number on trust,
//! which this one does not: so `check_numbers` looks at every call that comes to it.
//!
//! Lives here: builds, and how nodes of them meet. Not here: rings of several builds (`releases`).

use std::sync::{Arc, LazyLock};

use pbcache::buffer::Buffer;
use pbcache::call::batch::{self, Batch};
use pbcache::call::words::with_words;
use pbcache::call::{Done, Fault, KeyWords, Registry, Spec, Work, flag};
use pbcache::cluster::links::LinkId;
use pbcache::cluster::view::PeerId;
use pbcache::cluster::{Origin, Turn};
use pbcache::command::{Call, Command, Value, Verb};
use pbcache::peer::agreement::{Agreement, Feature, Offer, protocol_6};
use pbcache::peer::frame::{self, Frame, Horizon, Kind};
use pbcache::peer::handshake::{Identity, Local, NONCE_BYTES};
use pbcache::peer::stream::Stream;
use pbcache::protocol::Head;
use pbcache::types;

use crate::world::{World, id};

/// The build that a node runs.
#[derive(Clone, Debug)]
pub struct Build {
    pub registry: &'static Registry,
    pub item_bytes_max: u32,
    offer: Option<Arc<Offer>>,
}

impl Build {
    /// This release, with no more memory than its items need.
    pub fn current(item_bytes_max: u32) -> Self {
        Self::offering(types::built_in(), item_bytes_max)
    }

    /// This release without a feature and all later ones.
    pub fn before(feature: Feature) -> Self {
        let mut offer = Offer::new(types::built_in(), frame::value_bytes_max(1 << 20));
        offer.features &= (1 << feature as u8) - 1;
        Self { offer: Some(Arc::new(offer)), ..Self::current(1 << 20) }
    }

    /// Release 0.1.0.
    pub fn of_protocol_6(item_bytes_max: u32) -> Self {
        static REGISTRY: LazyLock<Registry> =
            LazyLock::new(|| registry_of(protocol_6::COMMANDS.iter().map(|&(name, arity)| Spec { arity, ..spec_of(name) })));
        Self { registry: &REGISTRY, item_bytes_max, offer: None }
    }

    /// A later release: its rows stand in the opposite order, it has `NOVEL key`, and its `HLEN` takes more words.
    pub fn later(item_bytes_max: u32) -> Self {
        fn novel(work: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
            work.answer.ok();
            Ok(Done::Answered)
        }
        static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
            let novel = Spec { name: "novel", flags: flag::READONLY, keys: KeyWords::FIRST, run: novel, ..spec_of("hlen") };
            let others = types::built_in().specs().iter().rev().filter(|spec| spec.name != "hlen").copied();
            registry_of([novel, Spec { arity: -2, ..spec_of("hlen") }].into_iter().chain(others))
        });
        Self::offering(&REGISTRY, item_bytes_max)
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.offer.as_ref().is_some_and(|offer| offer.features & 1 << feature as u8 != 0)
    }

    /// Whether it holds keys for commands on several of them.
    pub fn holds_keys(&self) -> bool {
        self.offer.is_some()
    }

    fn offering(registry: &'static Registry, item_bytes_max: u32) -> Self {
        Self { registry, item_bytes_max, offer: Some(Arc::new(Offer::new(registry, frame::value_bytes_max(item_bytes_max)))) }
    }
}

fn spec_of(name: &str) -> Spec {
    *types::built_in().specs().iter().find(|spec| spec.name == name).expect("a released command stays")
}

fn registry_of(specs: impl Iterator<Item = Spec>) -> Registry {
    let mut registry = Registry::new();
    types::built_in().types().iter().for_each(|row| _ = registry.add(Some(*row), &[]));
    registry.add(None, &specs.collect::<Vec<_>>());
    registry
}

impl World {
    /// The build that a node will run when it starts next.
    pub fn next_build(&self, node: usize) -> Build {
        static USUAL: LazyLock<Build> = LazyLock::new(|| Build::current(1 << 20));
        self.builds.get(node).unwrap_or(&USUAL).clone()
    }

    fn build(&self, node: usize) -> &Build {
        &self.nodes[node].build
    }

    pub fn identity(&self, node: usize) -> Identity {
        Identity {
            cluster: "sim".into(),
            id: id(node).as_str().into(),
            incarnation: self.nodes[node].incarnation,
            view: self.nodes[node].view.id().0,
            buckets: self.plan.buckets,
            redundancy: self.plan.redundancy as u8,
            together: 0,
            cores: self.plan.cores[node],
            unix_ms: self.clock(node).unix_ms,
            target_core: 0,
        }
    }

    /// A node's inputs to a handshake.
    fn local(&mut self, node: usize, target_core: u16) -> Local {
        let mut nonce = [0; NONCE_BYTES];
        nonce.chunks_mut(8).for_each(|chunk| chunk.copy_from_slice(&self.random.draw().to_le_bytes()[..chunk.len()]));
        let identity = Identity { target_core, ..self.identity(node) };
        Local { identity, key: None, nonce, is_known: true }
    }

    fn offer(&self, node: usize) -> Option<Arc<Offer>> {
        let (mut offer, shard) = (Offer::clone(self.build(node).offer.as_ref()?), &self.nodes[node].cores[0]);
        if self.plan.has_direct_links {
            offer.features &= !(1 << Feature::SharedLinks as u8 | 1 << Feature::BatchedCopies as u8);
        }
        Some(Arc::new(offer.with_disk(shard.cluster.as_ref()?.kept(), shard.engine.has_journal())))
    }

    /// Both sides of a new connection; the first has said hello.
    pub fn streams(&mut self, source: usize, (target, core): (usize, u16)) -> [Stream; 2] {
        let (caller, called) = (self.local(source, core), self.local(target, core));
        let offers = (self.offer(source), self.offer(target));
        let (source, target) = (self.build(source), self.build(target));
        let mut calling = Stream::silent(frame::value_bytes_max(source.item_bytes_max));
        match offers.0 {
            Some(offer) => calling.call_with(caller, offer),
            None => calling.call(caller),
        }
        match offers.1 {
            Some(offer) => [calling, Stream::called_with(called, offer)],
            None => [calling, Stream::called(called, frame::value_bytes_max(target.item_bytes_max))],
        }
    }

    /// `Turn::submit` of a call that has the numbers of `types::built_in`, whatever the node runs.
    pub fn submit(
        &mut self,
        (node, core): (usize, usize),
        origin: Origin,
        command: &Command<'_>,
        head: Head,
        words: &[u8],
    ) -> bool {
        let Verb::Call(call) = command.verb else { panic!("not a call") };
        let registry = self.build(node).registry;
        let renumbered = |call: Call| {
            let number = types::built_in().spec(call.number).and_then(|spec| registry.find(spec.name));
            Call { number: number.unwrap_or(call.number), ..call }
        };
        let (mut command, mut calls) = (Command { verb: Verb::Call(renumbered(call)), ..*command }, Batch::default());
        if call.number == Call::EXEC {
            batch::calls(&command.value.to_vec()).for_each(|(call, words)| calls.push(renumbered(call), words));
            command.value = Value::Bytes(&calls.bytes);
        }
        self.with_turn(node, core, |turn| turn.submit(origin, &command, head, words))
    }

    /// `understood`: every call of a node with an offer has its receiver's number for its name.
    pub fn check_numbers(&mut self, (source, node): (usize, usize), frame: &Frame<'_>) {
        let commands = match (frame.head.kind, frame.value) {
            _ if self.builds.is_empty() || self.build(source).offer.is_none() => return,
            (Kind::Batch, Value::Bytes(mut batch)) => {
                std::iter::from_fn(|| Some(frame::read_element(&mut batch).unwrap()?.execute.command)).collect()
            }
            (Kind::Execute, value) => {
                let (.., meta) = frame::read_history(frame.head.flags, frame.meta, Horizon::at(self.clock(node))).unwrap();
                vec![frame::read_execute(meta, value).unwrap().command]
            }
            _ => return,
        };
        for command in commands {
            let (Verb::Call(call), words) = (command.verb, command.value.to_vec()) else { continue };
            let calls = if call.number == Call::EXEC { batch::calls(&words).collect() } else { vec![(call, &words[..])] };
            for (call, words) in calls.into_iter().filter(|(_, words)| !words.is_empty()) {
                let name = self.build(node).registry.spec(call.number).map_or("nothing", |spec| spec.name);
                let is_named = |words: &[&[u8]]| name.split('|').zip(words).all(|(a, b)| a.as_bytes().eq_ignore_ascii_case(b));
                if !with_words(words, call.is_line, is_named) {
                    self.broken.push(format!("understood: node {node} takes {} for {name}", words.escape_ascii()));
                }
            }
        }
    }
}

/// The handshake of a core's link is over, as in `runtime::peer_socket`.
pub fn link_up(turn: &mut Turn<'_>, link: LinkId, identity: &Identity, agreement: Option<&Arc<Agreement>>) {
    if let Some(agreement) = agreement {
        turn.cluster.links.handle_link_agreement(link, identity, agreement);
    }
    turn.handle_link_up(link, identity);
}

/// The same for a link of another node.
pub fn admit(turn: &mut Turn<'_>, identity: &Identity, agreement: Option<&Arc<Agreement>>) -> Option<PeerId> {
    let node = turn.handle_inbound_agreed(identity, agreement)?;
    if let Some(agreement) = agreement {
        turn.cluster.links.handle_agreement(node, identity, agreement);
    }
    Some(node)
}

/// Takes what a stream has to send.
pub fn flushed(stream: &mut Stream) -> Vec<u8> {
    let mut output = Buffer::default();
    stream.flush(&mut output);
    output.flatten()
}
