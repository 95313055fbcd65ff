//! Lists this node's client connections and their slow requests, and closes a connection.
//!
//! Lives here: these requests and their JSON. Not here: recording slow requests (`observe::slow`), the fields of `stats conns`
//! (`memcached::stats`).

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Extension, RawQuery, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{asked, json_of, number_of, parameter, silent};
use crate::cluster::view::View;
use crate::key;
use crate::node::admin::audit::{self, Refusal};
use crate::node::admin::{App, Visitor, problem};
use crate::node::control::{Cores, sockets};
use crate::node::memcached::stats;
use crate::node::statistics::Facts;
use crate::observe::slow::SlowRequest;
use crate::placement::OwnersCache;
use crate::runtime::connection::{self, Connection};
use crate::runtime::core::Core;
use crate::time::Timestamp;

/// Maximum and default number of connections in one response.
const CONNS_MAX: usize = 1000;
const CONNS_DEFAULT: usize = 200;
/// Maximum number of slow requests in one response.
const SLOW_MAX: usize = 200;

/// A client of any protocol.
#[derive(Serialize)]
struct Client {
    /// An id is never reused, unlike the descriptor.
    id: u64,
    descriptor: i32,
    address: String,
    name: String,
    library: String,
    state: &'static str,
    core: u16,
    age_s: u64,
    idle_s: u64,
}

/// The body of `close`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Chosen {
    id: u64,
}

/// `/api/v1/clients`: oldest first, without listeners and the links of other nodes.
pub(in crate::node) async fn list(State(app): State<Arc<App>>, RawQuery(query): RawQuery) -> Response {
    let query = query.as_deref();
    let (filter, limit) = (parameter(query, "filter").unwrap_or(Ok(Vec::new())), number_of(query, "limit", CONNS_DEFAULT));
    let (Ok(filter), Some(limit @ 1..=CONNS_MAX)) = (filter, limit) else {
        return problem(StatusCode::BAD_REQUEST, "limit must be 1 to 1000, and filter percent-encoded");
    };
    match asked(move || matching(&app.ways.cores, &String::from_utf8_lossy(&filter))).await.flatten() {
        Some(clients) => json_of(&json!({ "count": clients.len(), "clients": &clients[..clients.len().min(limit)] })),
        None => silent(),
    }
}

/// The clients whose address or name contains `filter`; `None` if a core does not answer.
fn matching(cores: &Cores, filter: &str) -> Option<Vec<Client>> {
    let of_cores = cores.ask(|core| clients_of(core).map(|client| describe(core, client)).collect::<Vec<_>>());
    if of_cores.len() < cores.inboxes.len() {
        return None;
    }
    // Reading an address costs system calls, so the cores do not do it.
    let with_address = |client: Client| Some(Client { address: sockets::figures(client.descriptor)?.address, ..client });
    let mut clients: Vec<Client> = of_cores.into_iter().flatten().filter_map(with_address).collect();
    clients.retain(|client| client.address.contains(filter) || client.name.contains(filter));
    clients.sort_unstable_by_key(|client| client.id);
    Some(clients)
}

fn clients_of(core: &Core) -> impl Iterator<Item = &Connection> {
    core.connections.iter().map(|(_, connection)| connection).filter(|connection| !connection.is_peer())
}

fn describe(core: &Core, client: &Connection) -> Client {
    let seconds = |since: Timestamp| core.context.now.unix_ms.saturating_sub(since.unix_ms) / 1000;
    let said = client.identity.said.as_deref();
    Client {
        id: client.identity.id,
        descriptor: client.descriptor,
        address: String::new(),
        name: said.map(|said| said.name.clone()).unwrap_or_default(),
        library: said.map(|said| said.library.clone()).unwrap_or_default(),
        state: state_of(client),
        core: core.id().0,
        age_s: seconds(client.identity.since),
        idle_s: seconds(client.last_command()),
    }
}

fn state_of(client: &Connection) -> &'static str {
    use connection::State::*;
    match client.state() {
        _ if client.key_waiter().is_some() => "blocked",
        Fresh | Reading | Peer => "ready",
        ReadingValue | Swallowing => "sending a value",
        Pending | Elsewhere | Executing => "waiting for a reply",
        Writing => "reading a reply",
        Watching => "watching",
        Closing => "closing",
    }
}

/// `/api/v1/clients/close`.
pub(super) async fn close(State(app): State<Arc<App>>, Extension(visitor): Extension<Visitor>, request: Request) -> Response {
    let chosen: Result<Chosen, _> = audit::authorized(&app, request).await;
    let action = chosen.as_ref().map_or("close".into(), |chosen| format!("close client={}", chosen.id));
    let change = async move {
        let Chosen { id } = chosen?;
        asked(move || shut_down(&app.ways.cores, id)).await.ok_or_else(audit::unanswered)?
    };
    audit::logged(action, visitor, change).await
}

fn shut_down(cores: &Cores, id: u64) -> Result<Value, Refusal> {
    // This runs on the client's core, where the index cannot pass to another client meanwhile.
    let closed = cores.ask(move |core| {
        let found = core.connections.iter().find(|(_, client)| !client.is_peer() && client.identity.id == id);
        found.map(|(index, _)| index as u32).inspect(|index| core.dismiss(*index)).is_some()
    });
    match closed.contains(&true) {
        true => Ok(json!({ "done": "close" })),
        false if closed.len() < cores.inboxes.len() => Err(audit::unanswered()),
        false => Err((StatusCode::NOT_FOUND, format!("this node has no client {id}: the connection may have ended"))),
    }
}

/// `/api/v1/conns`: listeners and connections, in the order of their descriptors.
pub async fn conns(State(app): State<Arc<App>>, RawQuery(query): RawQuery) -> Response {
    let Some(limit @ 1..=CONNS_MAX) = number_of(query.as_deref(), "limit", CONNS_DEFAULT) else {
        return problem(StatusCode::BAD_REQUEST, "limit must be 1 to 1000");
    };
    let asking = app.clone();
    let listed = asked(move || {
        let described = asking.ways.cores.ask(|core| core.describe_connections()).concat();
        let now = asking.facts.shared.clock.now();
        stats::connections(&sockets::list(), &described, now, asking.facts.started)
    });
    match listed.await {
        Some(listed) => json_of(&json!({ "count": listed.len(), "conns": &listed[..listed.len().min(limit)] })),
        None => silent(),
    }
}

/// `/api/v1/slow`: the last requests that took longer than `--slow_ms`, latest first.
pub async fn slow(State(app): State<Arc<App>>) -> Response {
    let asking = app.clone();
    let found = asked(move || {
        let lists = asking.ways.cores.ask(|core| (core.context.slow.count, core.context.slow.list()));
        let addresses = sockets::list().into_iter().map(|socket| (socket.descriptor, socket.address)).collect();
        told(&asking.facts, &lists, &addresses)
    });
    match found.await {
        Some(answer) => json_of(&answer),
        None => silent(),
    }
}

fn told(facts: &Facts, lists: &[(u64, Vec<SlowRequest>)], addresses: &HashMap<i32, String>) -> Value {
    let of_cores = lists.iter().enumerate();
    let mut all: Vec<(usize, &SlowRequest)> =
        of_cores.flat_map(|(core, (_, list))| list.iter().map(move |request| (core, request))).collect();
    all.sort_by_key(|(_, request)| std::cmp::Reverse(request.unix_ms));
    let (view, buckets) = (facts.view(), facts.options.buckets);
    let request = |(core, request): &(usize, &SlowRequest)| {
        let (protocol, operation) = request.kind.map(|kind| kind.parts()).unzip();
        let place = request.waited.map(|waited| key::bucket_of(u64::from(waited.hash) << 32, buckets));
        json!({
            "unix_ms": request.unix_ms,
            "took_s": request.took_ns as f64 / 1e9,
            "core": core,
            "what": if request.waited.is_some() { "answer from elsewhere" } else { "turn" },
            "door": protocol.map(|protocol| protocol.name()),
            "operation": operation.map(|operation| operation.name()),
            "commands": request.commands,
            "client": request.waited.and_then(|waited| addresses.get(&waited.descriptor)),
            "partition": place.map(|bucket| key::partition_of(bucket, buckets)),
            "owners": place.and_then(|bucket| Some(owners(view.as_deref()?, bucket))).unwrap_or_default(),
        })
    };
    let count: u64 = lists.iter().map(|(count, _)| count).sum();
    json!({ "least_ms": facts.options.slow_ms, "count": count, "requests": all.iter().take(SLOW_MAX).map(request).collect::<Vec<_>>() })
}

fn owners(view: &View, bucket: u32) -> Vec<String> {
    view.owners(&mut OwnersCache::default(), bucket).iter().map(|&owner| view.id_of(owner).as_str().into()).collect()
}
