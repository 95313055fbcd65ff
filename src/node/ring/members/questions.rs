//! Questions and orders that reach the actor, from their arrival to their answer.
//!
//! ```text
//!   order --+-- the table is enough -------------------------------------> obeyed at once
//!           +-- needs figures --> a thread surveys the nodes --> actor --> obeyed
//!           `-- is about another node --> a thread passes it on
//! ```
//!
//! Lives here: these ways. Not here: the meaning of an order (`orders`), the figures (`survey`).

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::{Members, OnStatus};
use crate::membership::codec;
use crate::membership::gossip::Reach;
use crate::membership::table::Record;
use crate::node::control::Cores;
use crate::node::control::rpc::{BUSY, PeerReply, Request};
use crate::node::ring::ordered::roll::Roll;
use crate::node::ring::orders::{self, Need, Words};
use crate::node::ring::pins::Holdings;
use crate::node::ring::room::Rooms;
use crate::node::ring::settling::{Scope, Standing};
use crate::node::ring::survey::{self, Survey};
use crate::node::ring::{ordered, settings, status, upstream_rules, users};
use crate::node::start::start_thread;
use crate::peer::frame::ToldCode;
use crate::runtime::core::{Core, ToCore};
use crate::runtime::shared::requests::MembersRequest;

/// Longest wait for a node that an order is passed on to: it may ask all others first. Who is told too early that there is no answer takes an
/// order for refused that is obeyed.
pub(super) const ORDER_WAIT: Duration = Duration::from_secs(30);
/// Questions that may wait for figures of other nodes at once.
pub(crate) const SURVEYS_MAX: usize = 16;

/// Gets the JSON that answers an order, or the reason for its refusal.
pub(super) type OnAnswer = Box<dyn FnOnce(Result<String, String>) + Send>;

/// A question, and the way back to its sender.
pub(super) enum Asker {
    /// `pbcache ring`, the admin listener, or another node.
    Operator(Words, OnAnswer),
    /// `stats ring` and its like.
    Client(OnStatus),
    /// A thread of this node that has changed the table.
    Table(Vec<u8>, OnAnswer),
}

/// The results of a survey, for the caller that requested it.
pub(super) struct Surveyed {
    asker: Asker,
    survey: Survey,
    standing: Standing,
}

/// Answers what another node, or an operator, asks.
pub(super) fn answer(members: &mut Members, request: MembersRequest) {
    members.fronts.handle_call(&request.caller);
    let (code, bytes) = match Request::decode(request.verb, &request.value) {
        Some(Request::CompareTables([])) => match members.cores.shared.databases.check_company() {
            Err(why) if members.view.is_none() => (ToldCode::Refused, why.into_bytes()),
            _ => (ToldCode::Table, codec::encode(&members.begin.table)),
        },
        Some(Request::CompareTables(table)) => match members.merge(table) {
            Ok(()) => (ToldCode::Table, codec::encode(&members.begin.table)),
            Err(why) => {
                log::warn!("the table of {} is refused: {why}", request.caller);
                (ToldCode::Refused, why.into_bytes())
            }
        },
        Some(Request::Order(_)) => return hear(members, operator(members.cores.clone(), request)),
        _ => (ToldCode::Refused, b"it does not know this question".to_vec()),
    };
    reply(&members.cores, &request, code, bytes);
}

/// Answers at once, or first finds out what the answer needs.
pub(super) fn hear(members: &mut Members, asker: Asker) {
    let (words, on_answer) = match asker {
        Asker::Operator(words, on_answer) => (words, on_answer),
        Asker::Client(_) => return survey(members, asker, Need::Survey),
        Asker::Table(bytes, on_answer) => return on_answer(members.merge(&bytes).map(|()| String::new())),
    };
    if words.words().first() == Some(&"set") {
        return settings::set_later(members, &words, on_answer);
    }
    if words.is_about_groups() {
        return ordered::obey_later(&members.cores, &members.published, words, on_answer);
    }
    match words.need(members) {
        Ok(Need::Nothing) => on_answer(orders::obey(members, &words, &Survey::default(), Standing::default())),
        Ok(Need::Elsewhere(address, words)) => pass_on(members, address, words, on_answer),
        Ok(need) => survey(members, Asker::Operator(words, on_answer), need),
        Err(why) => on_answer(Err(why)),
    }
}

/// The asker of an order that came over a link.
fn operator(cores: Cores, request: MembersRequest) -> Asker {
    let words = Words::parse(&String::from_utf8_lossy(&request.value));
    let on_answer = move |answer: Result<String, String>| match answer {
        Ok(text) => reply(&cores, &request, ToldCode::Text, text.into_bytes()),
        Err(why) => reply(&cores, &request, ToldCode::Refused, why.into_bytes()),
    };
    Asker::Operator(words, Box::new(on_answer))
}

/// Has the node at an address obey, on a thread.
fn pass_on(members: &Members, address: String, words: String, on_answer: OnAnswer) {
    let client = members.client.with_timeout(ORDER_WAIT);
    let run = move || {
        on_answer(match client.call(&address, Request::Order(words.as_bytes())) {
            Ok(PeerReply::Text(text)) => Ok(text),
            Ok(PeerReply::Table(_)) => Err(format!("{address} answered the command with a member table")),
            Ok(PeerReply::Refused(why)) => Err(why),
            Err(error) => Err(error.at(&address)),
        });
    };
    if start_thread("pbcache-order", run).is_err() {
        log::warn!("no thread can be started to forward a ring command; send the command to the node that it names");
    }
}

/// Finds out what this node lacks, and what the others tell, on a thread.
fn survey(members: &mut Members, asker: Asker, need: Need) {
    if members.surveys_count >= SURVEYS_MAX {
        return refuse(asker);
    }
    let those = |is_asked: &dyn Fn(&Record) -> bool| -> Vec<_> {
        members
            .others()
            .filter(|record| is_asked(record))
            .map(|record| (record.id.to_string(), record.address.clone()))
            .collect()
    };
    let is_heard = |record: &Record| members.heard(&record.id) != Reach::Down;
    let others =
        if matches!(need, Need::RollCall | Need::Holdings) { those(&|record| !record.is_front) } else { those(&is_heard) };
    // In a settled ring every owner has just answered, though gossip may not have heard of its return.
    let (if_settled, own) = (those(&|record| !record.is_front || is_heard(record)), members.own_figures());
    // Front nodes load nothing.
    let is_front = members.begin.table.get(members.begin.me.as_str()).is_some_and(|own| own.is_front);
    let loaders = those(&|record| !record.is_front && !is_front);
    let everyone = those(&|_| true);
    let (client, cores, last) = (members.client.clone(), members.cores.clone(), members.last.clone());
    // Where there is no thread, whoever asks is told so.
    let asker = Arc::new(Mutex::new(Some(asker)));
    let (taken, sender, published) = (asker.clone(), members.surveyed.0.clone(), members.published.clone());
    let take = |asker: &Mutex<Option<Asker>>| asker.lock().unwrap_or_else(PoisonError::into_inner).take();
    let run = move || {
        let find = |scope| Standing::find(&cores, &published, scope);
        let (mut nodes, mut standing) = match need {
            Need::Standing(scope) => (Vec::new(), find(scope)),
            Need::RollCall => (survey::ask_now(&client, &others), Standing::default()),
            Need::Holdings => {
                let holdings = Holdings::ask(&cores, &client, &everyone);
                (survey::ask_now(&client, &others), Standing { holdings, ..Standing::default() })
            }
            _ => match find(Scope::Ring) {
                standing if standing.settled => (last.get_all(&client, &if_settled), standing),
                standing => (last.get(&client, &others), standing),
            },
        };
        if matches!(need, Need::RollCall | Need::Holdings) {
            let there: Vec<_> = others.iter().filter(|(id, _)| nodes.iter().any(|node| node.id == *id)).cloned().collect();
            standing.rooms = Rooms::ask(&client, &there);
        }
        if matches!(need, Need::Survey) {
            standing.users_differ = users::differing(&cores, &client, &if_settled, &nodes);
            standing.upstreams_differ = upstream_rules::differing(&cores, &client, &loaders, &nodes);
        }
        if !matches!(need, Need::Standing(_)) {
            standing.roll = Roll::call_those(&cores, &published, |id| nodes.iter().any(|node| node.id == id));
        }
        nodes.push(own);
        let survey = Survey { nodes, has_all: standing.ready, is_settled: standing.settled };
        if let Some(asker) = take(&taken) {
            let _ = sender.send(Surveyed { asker, survey, standing });
        }
    };
    match start_thread("pbcache-survey", run) {
        Ok(_) => members.surveys_count += 1,
        Err(_) => take(&asker).into_iter().for_each(refuse),
    }
}

fn refuse(asker: Asker) {
    match asker {
        Asker::Operator(_, on_answer) | Asker::Table(_, on_answer) => on_answer(Err(BUSY.into())),
        Asker::Client(tell) => tell(None),
    }
}

/// Figures have come for somebody who asks.
pub(super) fn surveyed(members: &mut Members, Surveyed { asker, mut survey, mut standing }: Surveyed) {
    members.surveys_count -= 1;
    if members.may_have_other_ring() {
        standing.wait_for(format!("{} has just started, and may belong to a ring that runs already", members.begin.me));
        survey.is_settled = false;
    }
    match asker {
        Asker::Operator(words, on_answer) => on_answer(orders::obey(members, &words, &survey, standing)),
        Asker::Client(tell) => tell(Some(&status::of(members, &survey))),
        Asker::Table(..) => refuse(asker),
    }
}

/// Answers a question of another node or an operator.
pub(crate) fn reply(cores: &Cores, request: &MembersRequest, code: ToldCode, bytes: Vec<u8>) {
    let (connection, generation, id) = (request.connection, request.generation, request.id);
    let tell = move |core: &mut Core| core.answer_members(connection, generation, id, code, &bytes);
    cores.send(usize::from(request.core.0), ToCore::Run(Box::new(tell)));
}
