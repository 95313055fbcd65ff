//! Tells this node's subscribers of a new master, on Sentinel's channels.
//!
//! The messages bypass the pub/sub thread, for two reasons. They must not reach other nodes, which announce the change themselves.
//! And clients connect to the address in the message, so its port depends on the port that each subscriber has connected to.
//!
//! Lives here: the messages and their delivery. Not here: the choice of the master (`election`).
//! Channels and texts are those of the Redis documentation, *High availability with Redis Sentinel*, "Pub/Sub messages".

use std::sync::Arc;

use super::election::Roster;
use crate::command::ChannelKind;
use crate::logging::event;
use crate::node::control::Cores;
use crate::node::options::Options;
use crate::node::redis::server::cluster::topology::{self, PortKind};
use crate::runtime::connection::redis::pubsub::Message;
use crate::runtime::core::{Core, ToCore};
use crate::types::glob;

/// A message for the subscribers at one kind of port.
struct Event {
    port_kind: PortKind,
    channel: Arc<[u8]>,
    text: Arc<[u8]>,
}

/// Sends the messages for each kind of port whose master differs between the two rosters.
pub(super) fn announce(options: &Arc<Options>, cores: &Cores, name: &str, before: &Roster, after: &Roster) {
    let mut events = Vec::new();
    for port_kind in [PortKind::Main, PortKind::Redis, PortKind::Tls, PortKind::Sentinel] {
        let masters = before.master(port_kind).zip(after.master(port_kind));
        let Some((old, new)) = masters.filter(|(old, new)| (&old.host, old.port) != (&new.host, new.port)) else { continue };
        if events.is_empty() {
            event!("Sentinel clients are now sent to {}, instead of {}", new.member.address, old.member.address);
        }
        let event =
            |channel: &str, text: String| Event { port_kind, channel: channel.as_bytes().into(), text: text.as_bytes().into() };
        // node-redis misses `+switch-master`, and looks for the master again after `+sdown`.
        events.push(event("+sdown", format!("master {name} {} {}", old.host, old.port)));
        events.push(event("+switch-master", format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port)));
    }
    if events.is_empty() {
        return;
    }
    let events = Arc::new(events);
    for index in 0..cores.inboxes.len() {
        let (options, events) = (options.clone(), events.clone());
        cores.send(index, ToCore::Run(Box::new(move |core: &mut Core| deliver(core, &options, &events))));
    }
}

fn deliver(core: &mut Core, options: &Options, events: &[Event]) {
    let mut deliveries = Vec::new();
    for (id, connection) in &core.connections {
        let mut port_kind = None;
        let mut own_port_kind = || {
            *port_kind.get_or_insert_with(|| PortKind::of(options, core.shared(), topology::called_by(connection.descriptor)))
        };
        for event in events {
            for (kind, name) in connection.subscriptions() {
                let is_wanted = match kind {
                    ChannelKind::Channel => *name == *event.channel,
                    ChannelKind::Pattern => glob::matches(name, &event.channel),
                    ChannelKind::Shard => false,
                };
                if is_wanted && own_port_kind() == event.port_kind {
                    let pattern = (kind == ChannelKind::Pattern).then(|| name.into());
                    let message = Message { kind, pattern, channel: event.channel.clone(), message: event.text.clone() };
                    deliveries.push((id as u32, connection.generation, message));
                }
            }
        }
    }
    deliveries.iter().for_each(|(id, generation, message)| core.hear(*id, *generation, message));
}
