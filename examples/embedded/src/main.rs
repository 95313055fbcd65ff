//! A web server that counts visits. Its processes are the cache: each has a node of one ring, and keeps decoded users near.
//!
//! ```text
//!   embedded WEB_ADDRESS NODE_ADDRESS [NODE_TO_JOIN]...
//!
//!   POST /users/ada/visits    counts a visit        GET /hits      counts the near cache's hits
//!   GET  /users/ada           shows the user        GET /health    asks this process's node
//! ```
//!
//! Whichever process has counted a visit, no process shows the older user afterwards.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use pbcache::{Error, Near, Node, Ttl, Typed};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

#[derive(Clone, Serialize, Deserialize)]
struct User {
    name: String,
    visits: u64,
}

#[derive(Clone)]
struct App {
    near: Near<User>,
    users: Typed<User>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [web_address, node_address, others @ ..] = &arguments[..] else {
        return Err("usage: embedded WEB_ADDRESS NODE_ADDRESS [NODE_TO_JOIN]...".into());
    };
    let node = Node::builder().listen(node_address).join(others).redundancy(2).start()?;
    node.ready().await?;

    let cache = node.client();
    let app = App { near: cache.near("user:").build(), users: cache.typed() };
    let routes = Router::new()
        .route("/users/{name}", get(show))
        .route("/users/{name}/visits", post(visit))
        .route("/health", get(health))
        .route("/hits", get(async |State(app): State<App>| Json(app.near.figures().hits)));
    let (listener, mut terminate) = (tokio::net::TcpListener::bind(web_address).await?, signal(SignalKind::terminate())?);
    println!("serving http://{web_address}/");
    tokio::select! {
        served = axum::serve(listener, routes.with_state(app)) => served?,
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(node.stop()?)
}

type Answer = Result<Json<User>, (StatusCode, String)>;

/// Most of these reads are answered by the near cache, without a message and without decoding.
async fn show(State(app): State<App>, Path(name): Path<String>) -> Answer {
    let user = app.near.get(format!("user:{name}")).await.map_err(failure)?;
    user.map(|user| Json(User::clone(&user))).ok_or((StatusCode::NOT_FOUND, "no such user".into()))
}

/// Reads, changes and writes the user; again if another process was faster.
async fn visit(State(app): State<App>, Path(name): Path<String>) -> Answer {
    let key = format!("user:{name}");
    loop {
        let item = app.users.get(&key).await.map_err(failure)?;
        let user = User { name: name.clone(), visits: item.as_ref().map_or(0, |item| item.value.visits) + 1 };
        let stored = match item {
            Some(item) => app.users.cas(&key, &user, item.version, Ttl::FOREVER).await.map(|_| true),
            None => app.users.add(&key, &user, Ttl::FOREVER).await,
        };
        match stored {
            Ok(true) => return Ok(Json(user)),
            Ok(false) | Err(Error::Changed) => {}
            Err(error) => return Err(failure(error)),
        }
    }
}

async fn health(State(app): State<App>) -> Result<(), (StatusCode, String)> {
    app.users.client().call(["PING"]).await.map(drop).map_err(failure)
}

fn failure(error: Error) -> (StatusCode, String) {
    let status = match error {
        Error::BadKey => StatusCode::BAD_REQUEST,
        // A second try might count the visit twice.
        _ if error.may_have_been_executed() => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, error.to_string())
}
