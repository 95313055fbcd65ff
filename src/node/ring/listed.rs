//! `pbcache ring` at a node whose ring is an explicit list: orders that only look are answered, changes are refused.
//!
//! ```text
//!   status, is, tell, log --> a thread each, since members ask each other meanwhile --> the same JSON as with a member table
//! ```
//!
//! Lives here: these answers. Not here: rings with a member table (`members`, `orders`).

use std::sync::Arc;

use crossbeam_channel::Receiver;
use serde_json::{Value, json};

use super::members::{RingState, SURVEYS_MAX, reply};
use super::ordered;
use super::ordered::overview::Overview;
use super::ordered::roll::Roll;
use super::orders::Words;
use super::settling::{Scope, Standing};
use super::status::{self, NodeNow, Status};
use super::survey::{self, Last, NodeFigures, Survey};
use crate::cluster::view::{Node, View};
use crate::node::control::Cores;
use crate::node::control::rpc::{BUSY, Request, RpcClient};
use crate::node::start::start_thread;
use crate::peer::frame::ToldCode;
use crate::runtime::shared::requests::MembersRequest;

const UNCHANGEABLE: &str =
    "its ring is an explicit list of nodes (--ringnode): add --join on all nodes to change the ring while it runs";

/// Answers orders at a node of an explicit list.
pub(crate) struct Listed {
    pub view: Arc<View>,
    pub cores: Cores,
    pub published: Arc<RingState>,
    pub client: RpcClient,
    /// `--handoff_rate`.
    pub pace: u32,
    pub last: Last,
}

impl Listed {
    /// Serves until the cores have ended.
    pub fn run(self, requests: &Receiver<MembersRequest>) {
        // With one copy no other node has this one's items.
        match self.view.ring.redundancy() {
            1 => self.cores.shared.services.ring.set_filled(),
            _ => super::readiness::watch(&self.cores, &self.published, self.view.me_index.is_none()),
        }
        let listed = Arc::new(self);
        for request in requests.iter().map(Arc::new) {
            if let Some(order) = order_of(&request).filter(Words::is_about_groups) {
                let cores = listed.cores.clone();
                ordered::obey_later(&listed.cores, &listed.published, order, move |answer| match answer {
                    Ok(text) => reply(&cores, &request, ToldCode::Text, text.into_bytes()),
                    Err(why) => reply(&cores, &request, ToldCode::Refused, why.into_bytes()),
                });
                continue;
            }
            // Each thread holds one reference.
            let has_room = Arc::strong_count(&listed) <= SURVEYS_MAX;
            let (answering, asked) = (listed.clone(), request.clone());
            let run = move || match answering.answer(&asked) {
                Some(told) => reply(&answering.cores, &asked, ToldCode::Text, told.to_string().into_bytes()),
                None => reply(&answering.cores, &asked, ToldCode::Refused, UNCHANGEABLE.into()),
            };
            if !has_room || start_thread("pbcache-survey", run).is_err() {
                reply(&listed.cores, &request, ToldCode::Refused, BUSY.into());
            }
        }
    }

    fn answer(&self, request: &MembersRequest) -> Option<Value> {
        let order = order_of(request)?;
        match order.words()[..] {
            ["status"] => Some(self.status()),
            ["is"] => Some(json!(Standing::find(&self.cores, &self.published, order.scope()))),
            ["tell"] => Some(json!(self.own_figures())),
            ["log"] => Some(json!([])),
            _ => None,
        }
    }

    fn own_figures(&self) -> NodeFigures {
        survey::own(
            &self.client.caller.identity.id,
            &self.cores,
            Some(&self.view),
            (self.client.caller.arena.limit_bytes(), self.pace),
        )
    }

    fn status(&self) -> Value {
        let Self { view, cores, client, .. } = self;
        let standing = Standing::find(cores, &self.published, Scope::Ring);
        let others = view.nodes.iter().filter(|node| node.peer != view.me);
        let others: Vec<_> = others.map(|node| (node.entry.id.to_string(), node.entry.address.clone())).collect();
        let nodes = if standing.settled { self.last.get_all(client, &others) } else { self.last.get(client, &others) };
        let users_differ = super::users::differing(cores, client, &others, &nodes);
        let upstreams_differ = super::upstream_rules::differing(cores, client, &others, &nodes);
        let mut survey = Survey { nodes, ..Survey::default() };
        survey.nodes.push(self.own_figures());
        let status = Status {
            cluster: client.caller.identity.cluster.clone(),
            ring: "explicit list".into(),
            view: standing.view.clone().unwrap_or_default(),
            buckets: view.ring.buckets(),
            redundancy: client.caller.identity.redundancy,
            redundancy_next: client.caller.identity.redundancy,
            me: client.caller.identity.id.clone(),
            ready: standing.ready,
            settled: standing.settled,
            nodes: view.nodes.iter().map(|node| self.node_now(node, &survey)).collect(),
            ..Status::default()
        };
        let ordered = Roll::call_those(cores, &self.published, |id| survey.of(id).is_some()).as_ref().map(Overview::of);
        json!(status::Explained {
            status,
            waits_for: standing.waits_for,
            users_differ,
            upstreams_differ,
            pins: Vec::new(),
            ordered
        })
    }

    fn node_now(&self, &Node { ref entry, peer, .. }: &Node, survey: &Survey) -> NodeNow {
        let is_lost = || self.cores.ask_one(0, move |core| Some(core.context.shard.cluster.as_ref()?.links.is_lost(peer)));
        let reach = match () {
            () if peer == self.view.me => "here",
            () if is_lost().flatten() == Some(false) => "up",
            () => "away",
        };
        let share = status::share(self.view.ring.members(), &entry.id);
        NodeNow {
            address: entry.address.clone(),
            state: if entry.weight == 0 { "front" } else { "normal" }.into(),
            reach: reach.into(),
            weight: entry.weight,
            weight_next: entry.weight,
            zone: entry.zone.clone(),
            zone_next: entry.zone.clone(),
            share,
            share_next: share,
            ..status::figures_of(entry.id.as_str(), survey)
        }
    }
}

/// `None` for a request that is no order.
fn order_of(request: &MembersRequest) -> Option<Words> {
    let Request::Order(words) = Request::decode(request.verb, &request.value)? else { return None };
    Some(Words::parse(&String::from_utf8_lossy(words)))
}
