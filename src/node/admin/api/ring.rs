//! Serves `pbcache ring` over HTTP: the member table with its log, and an operator's commands (*orders*) with their plans.
//!
//! ```text
//!   POST /api/v1/orders/weight { "node": "b:1", "weight": 2, "plan": true } --> "weight b:1 2 --plan" --> the members' actor --> JSON
//! ```
//!
//! Lives here: the translation from JSON to a command's arguments. Not here: the command's meaning and errors
//! (`node::ring::orders`), the token (`admin::audit`).

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::json_of;
use crate::node::admin::audit::{self, Refusal};
use crate::node::admin::{App, Visitor, problem};
use crate::node::ring::ordered;
use crate::node::ring::orders::Words;
use crate::node::statistics::Facts;
use crate::placement::NodeId;

/// The commands, and the fields that each takes besides `plan` and `force`.
const ORDERS: [(&str, &str); 8] = [
    ("leave", "node"),
    ("remove", "node"),
    ("weight", "node and weight"),
    ("pace", "pace, as a whole number or \"default\""),
    ("cancel", "node, or no field"),
    ("pin", "what, such as \"database 3\", to, and perhaps only"),
    ("unpin", "what, such as \"database 3\""),
    ("recover", "no field"),
];
/// Timeout for a command. It exceeds the time that the members' actor waits for a node to which it forwards a command.
const TIMEOUT: Duration = Duration::from_secs(40);

/// The request body of a command.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    node: Option<String>,
    weight: Option<u32>,
    pace: Option<Value>,
    what: Option<String>,
    to: Option<String>,
    #[serde(default)]
    only: bool,
    #[serde(default)]
    plan: bool,
    #[serde(default)]
    force: bool,
}

/// `/api/v1/members`.
pub(in crate::node) async fn members(State(app): State<Arc<App>>) -> Response {
    if let Some(reason) = why_fixed(&app.facts) {
        return json_of(&json!({ "fixed": reason, "status": null, "log": [], "outages": outages(&app.facts) }));
    }
    match (ask(&app, "status").await, ask(&app, "log").await) {
        (Ok(status), Ok(log)) => {
            json_of(&json!({ "fixed": null, "status": status, "log": log, "outages": outages(&app.facts) }))
        }
        (Err((_, sentence)), _) | (_, Err((_, sentence))) => problem(StatusCode::SERVICE_UNAVAILABLE, &sentence),
    }
}

fn outages(facts: &Facts) -> Vec<Value> {
    let transitions = facts.shared.services.ring.outages.transitions().into_iter();
    transitions
        .map(|each| json!({ "unix_ms": each.unix_ms, "node": each.member.as_str(), "reachable": each.is_reachable }))
        .collect()
}

/// `/api/v1/orders/NAME`.
pub(super) async fn order(
    State(app): State<Arc<App>>,
    Extension(visitor): Extension<Visitor>,
    Path(name): Path<String>,
    request: Request,
) -> Response {
    let Some(order) = ORDERS.into_iter().find(|(known, _)| *known == name) else {
        return problem(
            StatusCode::NOT_FOUND,
            "there is no such order: use leave, remove, weight, pace, cancel, pin, unpin or recover",
        );
    };
    let words = audit::authorized(&app, request).await.and_then(|fields| words_of(order, fields));
    let action = format!("ring order={:?}", words.as_ref().unwrap_or(&name));
    audit::logged(action, visitor, async move { ask(&app, &words?).await }).await
}

/// Builds the command's text, as `pbcache ring` sends it.
fn words_of(
    (name, usage): (&str, &str),
    Fields { node, weight, pace, what, to, only, plan, force }: Fields,
) -> Result<String, Refusal> {
    let misfit = || (StatusCode::BAD_REQUEST, format!("the order {name} takes {usage}"));
    // With a space or two dashes, an id would be read as further arguments of the command.
    if node.as_ref().is_some_and(|node| NodeId::new(node).is_err() || node.starts_with("--")) {
        return Err((StatusCode::BAD_REQUEST, "node must be the id of a member, as /api/v1/members lists it".into()));
    }
    let has_words = |text: &str, count| {
        text.split_whitespace().count() == count && !text.split_whitespace().any(|word| word.starts_with("--"))
    };
    let pin = match (name, what, to) {
        ("pin", Some(what), Some(to)) if has_words(&what, 2) && has_words(&to, 1) => {
            Some(format!("pin {what} --to {to}{}", if only { " --only" } else { "" }))
        }
        ("unpin", Some(what), None) if has_words(&what, 2) && !only => Some(format!("unpin {what}")),
        (_, None, None) if !only => None,
        _ => return Err(misfit()),
    };
    let words = match (name, node, weight, pace) {
        ("pin" | "unpin", None, None, None) => pin.ok_or_else(misfit)?,
        ("leave" | "remove" | "cancel", Some(node), None, None) => format!("{name} {node}"),
        ("cancel", None, None, None) => name.into(),
        ("recover", None, None, None) => "ordered recover".into(),
        ("weight", Some(node), Some(weight), None) => format!("weight {node} {weight}"),
        ("pace", None, None, Some(pace)) if pace.is_u64() => format!("pace {pace}"),
        ("pace", None, None, Some(pace)) if pace == "default" => "pace default".into(),
        _ => return Err(misfit()),
    };
    Ok(format!("{words}{}{}", if plan { " --plan" } else { "" }, if force { " --force" } else { "" }))
}

/// Returns the reason why this node accepts no commands on its ring, if it accepts none.
fn why_fixed(facts: &Facts) -> Option<&'static str> {
    match (facts.view(), facts.published.has_table()) {
        (None, _) => Some("this node is alone: to form a ring, start another node with --join and this node's address"),
        (_, false) => Some("this ring is a fixed list (--ringnode): add --join on all nodes to change the ring while it runs"),
        _ => None,
    }
}

pub(super) async fn ask(App { facts, ways, .. }: &App, words: &str) -> Result<Value, Refusal> {
    let ((sender, answer), order) = (oneshot::channel(), Words::parse(words));
    let on_answer = move |result| drop(sender.send(result));
    match why_fixed(facts) {
        // A standalone node and a fixed list of nodes have Raft groups too.
        _ if order.is_about_groups() => ordered::obey_later(&ways.cores, &facts.published, order, on_answer),
        Some(reason) => return Err((StatusCode::CONFLICT, reason.into())),
        None => facts.published.order(words, Box::new(on_answer)),
    }
    let Ok(Ok(result)) = timeout(TIMEOUT, answer).await else { return Err(audit::unanswered()) };
    let text = result.map_err(|reason| (StatusCode::CONFLICT, reason))?;
    serde_json::from_str(&text).map_err(|error| (StatusCode::BAD_GATEWAY, format!("the member's answer is not JSON: {error}")))
}
