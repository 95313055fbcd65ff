//! Executes actions on this node, such as a flush or a new memory limit: `POST /api/v1/actions/NAME`.
//!
//! Lives here: the routes of all requests that change something, and these actions. Not here: the token check and the log line
//! (`admin::audit`), changes of the ring (`ring`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Router;
use axum::extract::{Extension, Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use crossbeam_channel::bounded;
use serde::Deserialize;
use serde_json::json;

use super::{asked, clients, commands, ring};
use crate::engine::Decision;
use crate::limits;
use crate::node::admin::audit::{self, Refusal};
use crate::node::admin::{App, Visitor, problem};
use crate::node::control::{Action, await_answer, upstream_writes};
use crate::node::disk::sync_cores;
use crate::node::start::ending::Ending;
use crate::node::users::Editor;
use crate::runtime::shared::requests::OwnedControl;
use crate::time::Exptime;

/// Timeout for a sync of the disk.
const SYNC_WAIT: Duration = Duration::from_secs(10);

/// The routes of all requests that change something.
pub fn routes() -> Router<Arc<App>> {
    Router::new()
        .route("/api/v1/actions/{name}", post(act))
        .route("/api/v1/orders/{name}", post(ring::order))
        .route("/api/v1/clients/close", post(clients::close))
}

/// The arguments of all actions. Each action checks for those that it needs.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Words {
    /// For `flush`: seconds until it takes effect.
    delay_s: Option<u32>,
    /// For `memlimit`.
    megabytes: Option<u64>,
    /// For `verbosity`.
    level: Option<u32>,
    /// For `set`. For `retry_refused` and `drop_refused`, it limits the action to this key.
    key: Option<String>,
    /// For `set`.
    value: Option<String>,
    /// For `set`: the item's time to live, in seconds. Without it, the item never expires.
    ttl_s: Option<u32>,
}

async fn act(
    State(app): State<Arc<App>>,
    Extension(visitor): Extension<Visitor>,
    Path(name): Path<String>,
    request: Request,
) -> Response {
    let known = [
        "flush",
        "memlimit",
        "verbosity",
        "reset",
        "refresh_certs",
        "drain",
        "shutdown",
        "set",
        "kill_scripts",
        "reload_users",
        "retry_refused",
        "drop_refused",
    ];
    let Some(name) = known.into_iter().find(|known| *known == name) else {
        return problem(StatusCode::NOT_FOUND, "there is no such action");
    };
    let words = audit::authorized(&app, request).await;
    let change = async move {
        perform(&app, name, words?).await?;
        if ["flush", "set"].contains(&name) {
            wait_for_disk(app).await?;
        }
        Ok(json!({ "done": name }))
    };
    audit::logged(name.into(), visitor, change).await
}

/// With `--durability always`, waits until an action is durable. The cores hold back only the replies to their own clients.
async fn wait_for_disk(app: Arc<App>) -> Result<(), Refusal> {
    let sync = move || match app.ways.cores.ask_one(0, |core| core.context.shard.engine.holds_answers()) {
        Some(false) => Ok(()),
        _ => sync_cores(&app.ways.cores, SYNC_WAIT),
    };
    let synced = asked(sync).await.ok_or_else(audit::unanswered)?;
    synced.map_err(|why| (StatusCode::CONFLICT, format!("the change may not be on disk: {why}")))
}

async fn perform(app: &Arc<App>, name: &'static str, words: Words) -> Result<(), Refusal> {
    let missing = |what: &str| (StatusCode::BAD_REQUEST, format!("{name} needs {what}"));
    let control = match name {
        "flush" => OwnedControl::FlushAll { delay: Exptime(words.delay_s.unwrap_or(0).into()) },
        "memlimit" => OwnedControl::CacheMemlimit { megabytes: words.megabytes.ok_or_else(|| missing("megabytes"))? },
        "verbosity" => OwnedControl::Verbosity { level: words.level.ok_or_else(|| missing("level"))? },
        "reset" => OwnedControl::Stats { group: b"reset".to_vec() },
        "reload_users" => {
            let app = app.clone();
            let reload = move || Editor { cores: &app.ways.cores, ring: &app.facts.published, author: None }.reload();
            let reloaded = asked(reload).await.ok_or_else(audit::unanswered)?;
            return reloaded.map_err(|why| (StatusCode::CONFLICT, why.trim_start_matches("ERR ").into()));
        }
        "retry_refused" => return decide(app, Decision::Retry, words.key).await,
        "drop_refused" => return decide(app, Decision::Drop, words.key).await,
        "kill_scripts" => {
            let is_any = app.facts.shared.services.scripts.runs.stop_all() > 0;
            return is_any.then_some(()).ok_or((StatusCode::CONFLICT, "no script is running".into()));
        }
        "set" => {
            let (Some(key), Some(value)) = (words.key, words.value) else { return Err(missing("key and value")) };
            return set(app, key, value, words.ttl_s.unwrap_or(0)).await;
        }
        "refresh_certs" => {
            let shared = app.facts.shared.clone();
            let refreshed = asked(move || shared.services.tls.refresh()).await.ok_or_else(audit::unanswered)?;
            return refreshed.map_err(|sentence| (StatusCode::CONFLICT, sentence));
        }
        _ if !app.facts.options.shutdown_enabled => {
            return Err((StatusCode::FORBIDDEN, format!("{name} needs --enable_shutdown")));
        }
        "drain" => {
            app.facts.shared.leaving.store(true, Ordering::Release);
            return Ok(());
        }
        _ => {
            app.facts.published.end(Ending::Shutdown);
            return Ok(());
        }
    };
    let asking = app.clone();
    let told = asked(move || {
        let (done, answer) = bounded(1);
        // The channel closes only when the node stops.
        let _ = asking.ways.actions.send(Action { control, done });
        await_answer(&answer)
    });
    match told.await.flatten() {
        Some(Ok(_)) => Ok(()),
        Some(Err(sentence)) => Err((StatusCode::CONFLICT, sentence)),
        None => Err(audit::unanswered()),
    }
}

/// Retries or drops the write-behind writes that an upstream has refused and this node keeps.
async fn decide(app: &Arc<App>, decision: Decision, key: Option<String>) -> Result<(), Refusal> {
    let app = app.clone();
    match asked(move || upstream_writes::decide(&app.ways.cores, decision, key)).await.ok_or_else(audit::unanswered)? {
        0 => Err((StatusCode::CONFLICT, "this node keeps no such write; ask the node whose write_kept is above 0".into())),
        _ => Ok(()),
    }
}

/// Stores an item as a client would: in a ring, on the key's owners.
async fn set(app: &Arc<App>, key: String, value: String, ttl_s: u32) -> Result<(), Refusal> {
    if !(1..=limits::KEY_BYTES_MAX).contains(&key.len()) {
        return Err((StatusCode::BAD_REQUEST, "a key has 1 to 250 bytes".into()));
    } else if let Some(sentence) = commands::refusal(app, key.as_bytes()) {
        return Err((StatusCode::BAD_REQUEST, sentence.into()));
    }
    let asking = app.clone();
    match asked(move || commands::set(&asking, key.into(), value.into(), ttl_s)).await.flatten() {
        Some(reply) if reply == b"HD\r\n" => Ok(()),
        Some(reply) => Err((StatusCode::CONFLICT, String::from_utf8_lossy(&reply).trim_end().into())),
        None => Err(audit::unanswered()),
    }
}
