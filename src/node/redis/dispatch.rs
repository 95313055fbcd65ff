//! From a command about the node to the function that answers it.
//!
//! ```text
//!   name --its row--> Query --+-- needs the client or takes long: `answer`      samples, orders, CLIENT, walks over keys
//!                             +-- all others: `answer_now`                      also for a transaction, which has no client here
//! ```
//!
//! Lives here: the choice. Not here: the rows (`call::builtin`), the answers (`server`, `keyspace`, `sample`, `orders`).

use std::time::Instant;

use super::definitions::query_of;
use super::restrictions::Restrictions;
use super::server::cluster::{self, Sight};
use super::server::{self, clients, commands, config, disk, info, sentinel, slow, unsupported};
use super::{Done, RedisState, disk_syncs, jobs, orders, refused, sample, slow_calls, unknown, written};
use crate::call::Answer;
use crate::call::builtin::NOT_AMONG_OTHERS;
use crate::call::builtin::query::{Keyspace, Query, Script};
use crate::call::scripts::BUSY;
use crate::command::Reply;
use crate::node::control::{Response, reply_to};
use crate::node::state::{NodeState, Refused};
use crate::node::users::{Editor, acl};
use crate::observe::slow::SlowCall;
use crate::runtime::connection::redis::identity::REDIS_VERSION;
use crate::runtime::shared::requests::{ControlRequest, OwnedQuestion};
use crate::time::Exptime;

/// Answers a client, or lets another thread do so.
pub(in crate::node) fn answer(
    node: &mut NodeState,
    redis: &mut RedisState,
    question: &OwnedQuestion,
    request: &ControlRequest,
) -> Response {
    let ControlRequest { core, ticket, framing, .. } = *request;
    match query_of(question.name) {
        Some(Query::Acl(query)) => {
            let editor = Editor { author: Some((core, ticket)), ..node.users() };
            Response::Text(written(question, |words, answer| acl::answer(&editor, query, &words[2..], answer)))
        }
        Some(Query::LoginDelay) if redis.delays.add(&node.cores, core, ticket) => Response::Later,
        Some(Query::LoginDelay) => Response::Close,
        Some(Query::Sample) => sample::start(node, redis, question, request),
        Some(Query::Order(order)) => orders::hand_over(node, redis, order, question, request),
        Some(Query::Save) => disk::save(node, request),
        Some(Query::WaitAof) => {
            let words: Vec<&[u8]> = question.words.iter().map(Vec::as_slice).collect();
            redis.syncs.wait(node, &redis.keyspace, &words[1..], request).unwrap_or_else(|refusal| refused(&refusal))
        }
        Some(Query::Client(query)) => {
            let mut close = false;
            let bytes = written(question, |words, answer| {
                close = clients::answer(node, redis, query, request, &words[2..], answer)?;
                Ok(())
            });
            reply_to(&node.cores, core, ticket, framing, &Reply::Text(&bytes), close);
            Response::Later
        }
        Some(Query::Shutdown) => {
            let words: Vec<&[u8]> = question.words.iter().map(Vec::as_slice).collect();
            server::shutdown(node, &words[1..]).map_or_else(|refusal| refused(&refusal), |()| Response::Close)
        }
        Some(Query::Cluster(query)) => match Sight::of(node, redis, Some(ticket.descriptor)) {
            Ok(sight) => {
                on_worker(redis, question, request, move |place, words, answer| sight.answer(query, place, &words[2..], answer))
            }
            Err(refusal) => refused(&refusal),
        },
        Some(query @ Query::Sentinel(_)) => as_sentinel(redis, query, question, request),
        Some(query @ (Query::Role | Query::Info)) if sentinel::is_own_port(node, ticket.descriptor) => {
            as_sentinel(redis, query, question, request)
        }
        Some(Query::Info) if server::transfer::is_asked(&question.words) => {
            let (facts, keyspace) = (server::transfer::Facts::of(node), redis.keyspace.clone());
            on_worker(redis, question, request, move |_, _, answer| facts.answer(&keyspace, answer))
        }
        Some(Query::BgSave) if let Some(name) = server::transfer::save_asked(&question.words) => {
            let (disk, keyspace) = (node.persistence.clone(), redis.keyspace.clone());
            on_worker(redis, question, request, move |_, _, answer| server::transfer::save(name, &disk, &keyspace, answer))
        }
        Some(Query::JobHome)
            if node.cores.shared.databases.ordered.place_of(question.database, &question.words[2]).is_some() =>
        {
            refused(crate::runtime::connection::ordered::NO_JOBS)
        }
        Some(Query::JobHome) => {
            let homes = jobs::Homes::of(&node.options, redis);
            on_worker(redis, question, request, move |place, words, answer| homes.answer(place, words[2], answer))
        }
        Some(Query::ConflictList) => list_conflicts(node, redis, question, request),
        Some(Query::Script(query @ (Script::Load | Script::Flush))) => change_scripts(redis, query, question, request),
        Some(Query::Keyspace(query)) => {
            allow(node, query).map_or_else(|refusal| refused(&refusal), |()| walk(node, redis, query, question, request))
        }
        _ => Response::Text(answer_now(node, redis, question)),
    }
}

/// Lets a Redis client's `FLUSHALL` take effect at one instant. `None` if the control thread is to flush the cores one by one.
pub(in crate::node) fn flush_all(redis: &RedisState, request: &ControlRequest) -> Option<Response> {
    let question = OwnedQuestion { name: "flushall", words: vec![b"flushall".into()], is_resp3: false, database: 0 };
    let order = orders::under_lock(redis, &question, request)?;
    Some(refusal_by_script(redis).unwrap_or_else(|| {
        orders::pass_on(&redis.keyspace.cores, order);
        Response::Later
    }))
}

/// The reply to a command about all keys of a standalone node while a long script has some of them.
fn refusal_by_script(redis: &RedisState) -> Option<Response> {
    redis.keyspace.cores.shared.services.scripts.runs.has_busy().then(|| Response::error(BUSY))
}

/// Lets a worker load or flush scripts: compiling may take long, and so may other nodes.
fn change_scripts(redis: &mut RedisState, query: Script, question: &OwnedQuestion, request: &ControlRequest) -> Response {
    let ControlRequest { core, ticket, framing, .. } = *request;
    let (keyspace, question) = (redis.keyspace.clone(), question.clone());
    redis.workers.run(move || {
        let bytes = written(&question, |words, answer| server::scripts::answer(&keyspace, query, &words[2..], answer));
        reply_to(&keyspace.cores, core, ticket, framing, &Reply::Text(&bytes), false);
    });
    Response::Later
}

/// Lets a worker answer `CONFLICT LIST`, which walks over keys and tells their names, as `KEYS` does.
fn list_conflicts(node: &NodeState, redis: &mut RedisState, question: &OwnedQuestion, request: &ControlRequest) -> Response {
    let (keyspace, allowed) = (redis.keyspace.clone(), allow(node, Keyspace::Keys));
    on_worker(redis, question, request, move |place, words, answer| {
        allowed.and_then(|()| super::keyspace::losers::list(&keyspace, place, &words[2..], answer))
    })
}

/// Lets a worker answer as a sentinel, because it may have to ask other nodes.
fn as_sentinel(redis: &mut RedisState, query: Query, question: &OwnedQuestion, request: &ControlRequest) -> Response {
    match sentinel::Sight::of(redis, request.ticket.descriptor) {
        Ok(sight) => on_worker(redis, question, request, move |_, words, answer| sight.answer(query, words, answer)),
        Err(refusal) => refused(&refusal),
    }
}

/// Lets a worker answer a command about all keys, unless the node has a global lock.
fn walk(
    node: &NodeState,
    redis: &mut RedisState,
    query: Keyspace,
    question: &OwnedQuestion,
    request: &ControlRequest,
) -> Response {
    if let Some(order) = orders::under_lock(redis, question, request) {
        return refusal_by_script(redis).unwrap_or_else(|| walk_standalone(redis, query, question, order));
    }
    let has_slots = query != Keyspace::FlushDb && node.cores.shared.databases.number_of(question.database) == 0;
    let sight = Sight::of(node, redis, Some(request.ticket.descriptor)).ok().filter(|_| has_slots);
    let keyspace = redis.keyspace.clone();
    on_worker(redis, question, request, move |place, words, answer| {
        keyspace.execute(query, place, sight.map(|sight| sight.own_share()), &words[1..], answer)
    })
}

/// Answers a command about all keys without the global lock if possible, and otherwise passes `order` on.
fn walk_standalone(redis: &mut RedisState, query: Keyspace, question: &OwnedQuestion, order: ControlRequest) -> Response {
    let (keyspace, question) = (redis.keyspace.clone(), question.clone());
    let job = move || {
        let (began, ControlRequest { core, ticket, framing, .. }) = (Instant::now(), &order);
        let Some(bytes) = keyspace.try_unlocked(query, &question) else { return orders::pass_on(&keyspace.cores, order) };
        let words: Vec<&[u8]> = question.words.iter().map(Vec::as_slice).collect();
        slow_calls::note(&keyspace.cores, *core, *ticket, began, || SlowCall::kept(&words));
        reply_to(&keyspace.cores, *core, *ticket, *framing, &Reply::Text(&bytes), false);
    };
    // One step of SCAN is short, but RANDOMKEY may take many.
    match query {
        Keyspace::RandomKey => redis.workers.run(job),
        _ => job(),
    }
    Response::Later
}

/// Lets a worker answer from the place of the client's database and all words.
fn on_worker(
    redis: &mut RedisState,
    question: &OwnedQuestion,
    request: &ControlRequest,
    write: impl FnOnce(u8, &[&[u8]], &mut Answer<'_>) -> Done + Send + 'static,
) -> Response {
    let (cores, question) = (redis.keyspace.cores.clone(), question.clone());
    let ControlRequest { core, ticket, framing, .. } = *request;
    redis.workers.run(move || {
        let bytes = written(&question, |words, answer| {
            let (began, done) = (Instant::now(), write(question.database, words, answer));
            slow_calls::note(&cores, core, ticket, began, || SlowCall::kept(words));
            done
        });
        reply_to(&cores, core, ticket, framing, &Reply::Text(&bytes), false);
    });
    Response::Later
}

/// Answers on this thread, and without a client.
pub(in crate::node) fn answer_now(node: &mut NodeState, redis: &mut RedisState, question: &OwnedQuestion) -> Vec<u8> {
    written(question, |words, answer| execute(node, redis, question, words, answer))
}

fn execute(
    node: &mut NodeState,
    redis: &mut RedisState,
    question: &OwnedQuestion,
    words: &[&[u8]],
    answer: &mut Answer<'_>,
) -> Done {
    match query_of(question.name).ok_or_else(|| unknown(question))? {
        Query::Help => commands::help(redis.registry, question.name.trim_end_matches("|help"), answer),
        Query::Acl(query) => acl::answer(&node.users(), query, &words[2..], answer)?,
        Query::Commands => commands::info(redis.registry, &[], answer)?,
        Query::Command(query) => commands::answer(redis.registry, query, &words[2..], answer)?,
        Query::Config(query) => config::answer(node, redis, query, question.database, &words[2..], answer)?,
        Query::Info => info::info(node, redis, question.database, &words[1..], answer)?,
        Query::Memory(query) => info::memory(node, query, answer)?,
        Query::Slow(query) => slow::answer(node, redis, query, &words[2..], answer)?,
        Query::Keyspace(query) => {
            allow(node, query)?;
            redis.keyspace.execute(query, question.database, None, &words[1..], answer)?;
        }
        Query::FlushAll if node.cores.shared.databases.ordered.has(question.database) => {
            return Err(crate::runtime::connection::ordered::NO_FLUSH_ALL.into());
        }
        Query::FlushAll => {
            allow(node, Keyspace::FlushDb)?;
            node.flush(Exptime::NEVER).map_err(Refused::redis_line)?;
            answer.ok();
        }
        Query::Script(query) => server::scripts::answer(&redis.keyspace, query, &words[2..], answer)?,
        Query::JobNames => jobs::names(&node.cores.shared.services.embedding.jobs, answer),
        Query::Time => server::time(answer),
        Query::Role => server::role(answer),
        Query::Wait => server::wait(node, &words[1..], answer)?,
        Query::Debug => server::debug(words, answer)?,
        Query::Lolwut => answer.verbatim(&format!("Redis ver. {REDIS_VERSION}\n")),
        Query::WaitAof => disk_syncs::answer_now(node, &words[1..], answer)?,
        Query::BgSave => disk::save_in_background(&node.persistence, &words[1..], answer)?,
        Query::BgRewriteAof => disk::rewrite(&node.persistence, answer)?,
        Query::LastSave => answer.integer(node.persistence.status().snapshots.last_unix_s as i64),
        Query::FunctionFlush => unsupported::flush_functions(&words[2..], answer)?,
        Query::FunctionList => unsupported::list_functions(&words[2..], answer)?,
        Query::Absent(query) => unsupported::answer(query, words, answer)?,
        Query::Cluster(query) => Sight::of(node, redis, None)?.answer(query, question.database, &words[2..], answer)?,
        Query::ReadMode => cluster::check_enabled(node).map(|()| answer.ok())?,
        Query::ConflictList => return Err(NOT_AMONG_OTHERS.into()),
        Query::Shutdown | Query::LoginDelay | Query::JobHome | Query::Sentinel(_) => return Err(NOT_AMONG_OTHERS.into()),
        Query::Connection | Query::Channels | Query::Client(_) | Query::Order(_) | Query::Sample | Query::Save => {
            return Err(NOT_AMONG_OTHERS.into());
        }
    }
    Ok(())
}

fn allow(node: &NodeState, query: Keyspace) -> Done {
    Restrictions::of(&node.options).allow(query, &node.persistence, &node.cores)
}
