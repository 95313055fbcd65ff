//! The ordered groups as JSON and as metrics.
//!
//! Lives here: `/api/v1/ordered`, and the metrics' names. Not here: the figures (`node::ordered`), the order `recover` (`orders`).

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;

use super::api::json_of;
use super::families::{Families, Kind};
use super::{App, orders, problem};
use crate::node::ordered::figures;
use crate::node::ring::groups;
use crate::node::ring::members::RingState;

/// `/api/v1/ordered`.
pub(super) async fn overview(State(app): State<Arc<App>>) -> Response {
    if app.facts.shared.services.ordered.get().is_none() {
        return json_of(&json!({ "ordered": null }));
    }
    match orders::ask(&app, groups::WORD).await {
        Ok(overview) => json_of(&json!({ "ordered": overview })),
        Err((_, sentence)) => problem(StatusCode::SERVICE_UNAVAILABLE, &sentence),
    }
}

pub(super) fn collect(published: &RingState, families: &mut Families) {
    let Some(status) = published.health().status() else { return };
    for (name, help, value) in figures::rows(&status) {
        let kind = if name == figures::COUNTER { Kind::Counter } else { Kind::Gauge };
        families.put(&format!("pbcache_ordered_{name}"), kind, help, vec![], value);
    }
    for (id, count) in figures::leaders(published, &status) {
        families.put(
            "pbcache_ordered_leaders",
            Kind::Gauge,
            "Groups that a node leads, as this node sees it",
            vec![("node", id)],
            count,
        );
    }
}
