//! An operator's commands to this node about its ring, and the replies: arguments in, JSON out.
//!
//! ```text
//!   status, log, is                        the ring, its last changes, whether this node is ready and the ring settled
//!   leave, cancel, weight N, zone NAME     a node's own change: with the id of another one behind the verb, that one is asked
//!   redundancy N, pace N, remove ID        of the ring: any node will do
//!   pin .., unpin .., pins, holds          the same: see `pins`
//!   set NAME VALUE, settings               the same: see `settings`
//!   ordered, ordered recover               the same: see `ordered`
//!   --plan  what would move    --force  in spite of what speaks against it    --here  do not ask another one    tell, room  figures, for other nodes
//! ```
//!
//! Each thing that speaks against a change is a sentence with its remedy. The first one is the refusal; a plan tells them all.
//!
//! Lives here: orders and their refusals. Not here: how they come (`control::rpc`, `operator`), the rules of changes (`membership::driver`).

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::members::{Members, Source};
use super::ordered::overview::Overview;
use super::ordered::{self, risks};
use super::pins::{self, Asked};
use super::preview::{self, Preview};
use super::room::Room;
use super::settling::{Scope, Standing};
use super::status::{self, Explained, Status};
use super::survey::Survey;
use crate::membership::changes::{self, ChangeKind};
use crate::membership::driver::{self, Order};
use crate::membership::pins::{Rule, Scope as PinScope};
use crate::membership::table::{PACE_MAX, Record, State, Table};
use crate::node::control::units::{duration, grouped};
use crate::placement::{NodeId, REDUNDANCY_MAX, WEIGHT_MAX};
use crate::runtime::os::clock::unix_ms;

/// How full a node may become by a change, in percent: beyond, it would evict what others have handed over.
const FULL_PERCENT_MAX: f64 = 85.0;

/// An order, read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Words {
    words: Vec<String>,
    pub is_forced: bool,
    pub is_plan: bool,
    is_here: bool,
}

/// The information that an order needs before it can be executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Nothing.
    Nothing,
    /// Whether these nodes are settled.
    Standing(Scope),
    /// The same of the ring, and recent figures of all nodes.
    Survey,
    /// Figures of all owners, asked for after the order came: links take 0.6 s to notice a crash, and idle ones never do.
    RollCall,
    /// The same, and every member's answer to `holds`.
    Holdings,
    /// It is for the node at this address; these are the words for it.
    Elsewhere(String, String),
}

/// The result of an ordered change, or of its plan.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    /// The action that was taken; `None` for a plan.
    pub done: Option<String>,
    /// The action that would be taken, where a plan is not about items that move.
    pub would: Option<String>,
    /// The data that moves for the change; `None` if none does, or if that is unknown.
    pub moves: Option<Preview>,
    /// The reasons against the change.
    pub against: Vec<String>,
}

/// A change that was ordered and not begun.
struct Intent {
    write: Write,
    /// The table when it has ended.
    then: Table,
    /// The node that cannot hand anything over.
    gone: Option<NodeId>,
    done: String,
    against: Vec<String>,
}

enum Write {
    Record(Box<Record>),
    Redundancy(u8),
    Pin(PinScope, Option<Rule>),
}

impl Words {
    /// Reads the words of an order. Names of nodes have no spaces.
    pub(crate) fn parse(text: &str) -> Self {
        let mut read = Self::default();
        for word in text.split_whitespace() {
            match word {
                "--force" => read.is_forced = true,
                "--plan" => read.is_plan = true,
                "--here" => read.is_here = true,
                word => read.words.push(word.into()),
            }
        }
        read
    }

    /// The nodes that a question is about.
    pub(crate) fn scope(&self) -> Scope {
        if self.is_here { Scope::Node } else { Scope::Ring }
    }

    /// Whether it is for `ordered`.
    pub(crate) fn is_about_groups(&self) -> bool {
        self.words.first().is_some_and(|word| word == ordered::WORD)
    }

    /// The words without the options.
    pub(crate) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    /// The information that the order needs before it can be executed here.
    ///
    /// # Errors
    /// It is about a node that is not in the ring, or that this one is not.
    pub(crate) fn need(&self, members: &Members) -> Result<Need, String> {
        let table = &members.begin.table;
        let words = self.words();
        let subject = match words[..] {
            ["leave" | "cancel", id] | ["weight" | "zone", id, _] => Some(named(table, id)?.id.to_string()),
            // Cancels the change that is under way, at whichever node the order arrives.
            ["cancel"] => {
                changes::queue(table).first().filter(|head| !status::is_of_ring(head)).map(|head| head.node.to_string())
            }
            _ => None,
        };
        if let Some(id) = subject.filter(|id| *id != members.begin.me.as_str()) {
            let record = named(table, &id)?;
            if self.is_here {
                return Err(format!("this is {}, and not {id}", members.begin.me));
            }
            let flags = [(self.is_forced, " --force"), (self.is_plan, " --plan")];
            let flags: String = flags.iter().filter(|(is, _)| *is).map(|(_, flag)| *flag).collect();
            let rest = words.get(2).map_or(String::new(), |value| format!(" {value}"));
            return Ok(Need::Elsewhere(record.address.clone(), format!("{} {id}{rest}{flags} --here", words[0])));
        }
        Ok(match words[..] {
            ["is"] => Need::Standing(self.scope()),
            ["status"] => Need::Survey,
            ["pin" | "unpin", ..] => Need::Holdings,
            ["leave" | "weight" | "zone" | "redundancy" | "remove", ..] if table.pins().live().next().is_some() => {
                Need::Holdings
            }
            ["leave" | "weight" | "zone" | "redundancy" | "remove", ..] => Need::RollCall,
            ["cancel" | "pace", ..] if self.is_plan => Need::Survey,
            _ => Need::Nothing,
        })
    }
}

/// Does what the words say. What there is to tell, as JSON.
///
/// # Errors
/// Why it does not: a sentence. Nothing changed.
pub(crate) fn obey(members: &mut Members, order: &Words, survey: &Survey, standing: Standing) -> Result<String, String> {
    let told = match order.words()[..] {
        ["status"] => {
            let status = status::of(members, survey);
            let Standing { waits_for, users_differ, upstreams_differ, roll, .. } = with_table(standing, &status);
            let (pins, ordered) = (pins::list(&members.begin.table), roll.as_ref().map(Overview::of));
            json!(Explained { status, waits_for, users_differ, upstreams_differ, pins, ordered })
        }
        ["is"] => json!(with_table(standing, &status::of(members, survey))),
        ["tell"] => json!(members.own_figures()),
        ["holds"] => json!(pins::held(&members.cores)),
        ["room"] => json!(Room::of(members)),
        ["pins"] => json!(pins::list(&members.begin.table)),
        ["settings"] => json!(members.report()),
        ["log"] => json!(members.log),
        ["cancel"] | ["cancel", _] if order.is_plan => json!(planned(plan_of_cancel(members, survey)?)),
        ["cancel"] | ["cancel", _] => json!(Outcome { done: Some(cancel(members)?), ..Outcome::default() }),
        ["pace", text] if order.is_plan => json!(planned(plan_of_pace(text, survey)?)),
        ["pace", text] => json!(Outcome { done: Some(set_pace(members, text)?), ..Outcome::default() }),
        _ => json!(change(members, order, survey, &standing)?),
    };
    Ok(told.to_string())
}

/// Adds the reasons that only the member table shows.
fn with_table(mut standing: Standing, status: &Status) -> Standing {
    standing.ready = status.ready;
    if standing.settled && !status.settled {
        standing.wait_for(match status.changes.first() {
            Some(change) => format!("the {} of {} is under way", change.kind, change.node.as_deref().unwrap_or("the ring")),
            None => format!("{} is no member of the ring", status.me),
        });
    }
    standing
}

/// The node that an operator means: by its id, or by the id without its port where only one member fits.
pub(super) fn named<'t>(table: &'t Table, name: &str) -> Result<&'t Record, String> {
    let has_host = |record: &&Record| record.id.as_str().rsplit_once(':').is_some_and(|(host, _)| host == name);
    let mut fitting = table.records().filter(|record| !record.state.is_terminal()).filter(has_host);
    match (table.get(name), fitting.next(), fitting.next()) {
        (Some(record), ..) | (None, Some(record), None) => Ok(record),
        (None, Some(first), Some(second)) => Err(format!("{name} may be {} or {}; give the port too", first.id, second.id)),
        (None, None, _) => Err(format!("{name} is not in the ring")),
    }
}

/// Begins a change of the layout, or tells what it would mean.
fn change(
    members: &mut Members,
    order: &Words,
    survey: &Survey,
    Standing { holdings, roll, rooms, .. }: &Standing,
) -> Result<Outcome, String> {
    let mut intent = match order.words()[..] {
        ["leave"] | ["leave", _] => leave(members, survey)?,
        ["weight", number] | ["weight", _, number] => {
            let weight = number.parse::<u32>().ok().filter(|weight| (1..=WEIGHT_MAX).contains(weight));
            let weight = weight.ok_or_else(|| format!("{number} is no weight: 1 to {WEIGHT_MAX}"))?;
            let mut intent = own_change(members, survey, Order::Weight(weight), |own| own.weight = weight)?;
            intent.done = format!("{} is to weigh {weight}", members.begin.me);
            intent
        }
        ["zone", name] | ["zone", _, name] => zone(members, survey, if name == "-" { "" } else { name })?,
        ["redundancy", number] => {
            let copies = number.parse::<u8>().ok().filter(|copies| (1..=REDUNDANCY_MAX).contains(&usize::from(*copies)));
            redundancy(
                members,
                survey,
                copies.ok_or_else(|| format!("{number} is no number of replicas: 1 to {REDUNDANCY_MAX}"))?,
            )
        }
        ["remove", id] => remove(members, survey, id)?,
        ["pin", ref words @ ..] => pin(members, survey, pins::pin(members, words, holdings)?)?,
        ["unpin", ref words @ ..] => pin(members, survey, pins::unpin(&members.begin.table, words)?)?,
        _ => {
            return Err("the commands are status, log, leave [ID], cancel [ID], weight [ID] N, zone [ID] NAME, redundancy N, pace N, remove ID, pin, unpin, pins, set, settings and ordered"
                .into());
        }
    };
    let now = &members.begin.table;
    let (gone, lumps) = (intent.gone.as_ref().map(NodeId::as_str), holdings.lumps(now.ring().buckets));
    let moves = preview::of_tables([now, &intent.then], gone, survey, lumps).ok();
    // First: it names the keys that are at stake.
    intent.against = [pins::too_few(now, &intent.then), intent.against].concat();
    let risks::Risks { against, warnings } = match (roll, gone, intent.then.serving().count()) {
        (Some(roll), Some(id), count) => risks::of_removal(roll, id, count),
        (Some(roll), None, count) if order.words()[0] == "leave" => risks::of_leave(roll, count),
        _ => risks::Risks::default(),
    };
    intent.against.splice(..0, against);
    intent.against.extend(moves.iter().flat_map(|moves| rooms.clone().with_own(members).against(moves, survey)));
    intent.against.extend(moves.iter().flat_map(too_full));
    if order.is_plan {
        let would = matches!(intent.write, Write::Pin(PinScope::Key(_), Some(_))).then(|| bucket_mates(now, survey));
        let would = would.or((!warnings.is_empty()).then(|| warnings.join("\n")));
        return Ok(Outcome { would, moves, against: intent.against, ..Outcome::default() });
    }
    if let Some(why) = intent.against.first().filter(|_| !order.is_forced) {
        return Err(why.clone());
    }
    match intent.write {
        Write::Record(record) => members.write(*record, Source::Here)?,
        Write::Redundancy(copies) => {
            let before = members.begin.table.clone();
            members.begin.table.ask_redundancy(copies, unix_ms());
            members.changed(&before, Source::Here);
        }
        Write::Pin(scope, rule) => ask_pin(members, scope, rule)?,
    }
    Ok(Outcome { done: Some([vec![intent.done], warnings].concat().join("\n")), would: None, moves, against: intent.against })
}

/// Pins a scope, or unpins it.
fn pin(members: &Members, survey: &Survey, Asked { scope, rule, mut against }: Asked) -> Result<Intent, String> {
    let mut then = members.begin.table.clone();
    then.ask_pin(scope.clone(), rule.clone(), unix_ms()).map_err(|refusal| refusal.to_string())?;
    if let Some(done) = then.pins().get(&scope).map(|asked| asked.done()) {
        then.put_pin(&done);
    }
    against.extend(busy(members, survey, None));
    let done = format!("{scope} is to be {}", pins::place_text(rule.as_ref()));
    Ok(Intent { write: Write::Pin(scope, rule), then, gone: None, done, against })
}

fn ask_pin(members: &mut Members, scope: PinScope, rule: Option<Rule>) -> Result<(), String> {
    let before = members.begin.table.clone();
    members.begin.table.ask_pin(scope, rule, unix_ms()).map_err(|refusal| refusal.to_string())?;
    members.changed(&before, Source::Here);
    Ok(())
}

/// A pinned key takes its whole bucket along.
fn bucket_mates(table: &Table, survey: &Survey) -> String {
    let copies = usize::from(table.ring().redundancy).min(table.serving().count()).max(1) as u64;
    let items = survey.nodes.iter().fold(0, |sum: u64, node| sum.saturating_add(node.items)) / copies;
    format!(
        "the record would move with the other keys of its bucket, about {}",
        grouped(items / u64::from(table.ring().buckets))
    )
}

fn too_full(moves: &Preview) -> Option<String> {
    let full = |node: &&preview::NodeMoves| node.items_in > 0 && node.full_percent.is_some_and(|full| full > FULL_PERCENT_MAX);
    let node = moves.nodes.iter().find(full)?;
    Some(format!(
        "{} would be {:.0} % full, and evict items for those that it gets; give it more memory, or say --force",
        node.id,
        node.full_percent.unwrap_or_default().min(100.0)
    ))
}

/// A change of this node: how it begins, and its record when it has ended.
fn own_change(members: &Members, survey: &Survey, order: Order, end: impl FnOnce(&mut Record)) -> Result<Intent, String> {
    let (table, me) = (&members.begin.table, &members.begin.me);
    let record = driver::ordered(table, me, order, unix_ms())?;
    let mut ended = Record { is_moving: false, ..record.clone() };
    end(&mut ended);
    (ended.weight_next, ended.zone_next) = (ended.weight, ended.zone.clone());
    let done = format!("{me} is {}", record.state_name());
    Ok(Intent {
        then: with(table, ended)?,
        write: Write::Record(Box::new(record)),
        gone: None,
        done,
        against: busy(members, survey, None),
    })
}

/// The table with a record that comes later than all others.
fn with(table: &Table, record: Record) -> Result<Table, String> {
    let (mut then, written) = (table.clone(), table.next_written(unix_ms()));
    // Behind the record with which the change begins.
    let written = crate::membership::table::Written(written.0 + 1);
    then.put(Record { written, ..record }, unix_ms()).map_err(|refusal| refusal.to_string())?;
    Ok(then)
}

fn leave(members: &Members, survey: &Survey) -> Result<Intent, String> {
    let mut intent = own_change(members, survey, Order::Leave, |own| own.state = State::Left)?;
    intent.against.extend(too_few(&members.begin.table, &intent.then));
    Ok(intent)
}

fn zone(members: &Members, survey: &Survey, zone: &str) -> Result<Intent, String> {
    let mut intent = own_change(members, survey, Order::Zone(zone.into()), |own| own.zone = zone.into())?;
    intent.against.extend(too_few(&members.begin.table, &intent.then));
    intent.done = match zone {
        "" => format!("{} is to be in no zone", members.begin.me),
        zone => format!("{} is to be in the zone {zone}", members.begin.me),
    };
    Ok(intent)
}

fn redundancy(members: &Members, survey: &Survey, copies: u8) -> Intent {
    let table = &members.begin.table;
    let (nodes, mut against) = (table.serving().count(), busy(members, survey, None));
    if usize::from(copies) > nodes {
        against.push(format!("the ring has too few nodes ({nodes}) for {copies} replicas; say --force if it will grow"));
    }
    let mut then = table.clone();
    then.set_redundancy(copies, unix_ms());
    let done = format!("items are to have {copies} {}, existing items too", if copies == 1 { "replica" } else { "replicas" });
    Intent { write: Write::Redundancy(copies), then, gone: None, done, against }
}

/// Writes a node off that is away for good.
fn remove(members: &Members, survey: &Survey, id: &str) -> Result<Intent, String> {
    let table = &members.begin.table;
    let record = named(table, id)?.clone();
    if record.state.is_terminal() {
        return Err(format!("{id} is {} already", record.state_name()));
    }
    if record.id == members.begin.me {
        return Err(format!("{id} is this node: it can leave"));
    }
    let mut against = Vec::new();
    let is_there = |id: &NodeId| survey.of(id.as_str()).is_some();
    if is_there(&record.id) {
        against.push(format!("{id} answers: let it leave, or say --force"));
    }
    let (serving, there) = table.serving().filter(|other| other.id != record.id).fold((1, 0), |(all, there), other| {
        (all + 1, there + usize::from(other.id == members.begin.me || is_there(&other.id)))
    });
    if record.state.is_serving() && 2 * there <= serving {
        against.push(format!(
            "only {there} of {serving} nodes can be reached from here: the others may be a ring of their own; say --force"
        ));
    }
    if table.ring().redundancy < 2 && record.state.is_serving() {
        against.push(format!("items have one replica, so those of {id} would be lost; say --force"));
    }
    against.extend(busy(members, survey, Some(&record.id)));
    let written = table.next_written(unix_ms());
    let (weight_next, zone_next) = (record.weight, record.zone.clone());
    let removed = Record { state: State::Removed, is_moving: false, weight_next, zone_next, written, asked: written, ..record };
    let then = with(table, removed.clone())?;
    against.extend(too_few(table, &then));
    let (gone, done) = (Some(removed.id.clone()), format!("{id} is removed"));
    Ok(Intent { write: Write::Record(Box::new(removed)), then, gone, done, against })
}

/// One change at a time, and none while a node is away; but for the one that it is about.
fn busy(members: &Members, survey: &Survey, but: Option<&NodeId>) -> Vec<String> {
    let queue = changes::queue_with_pins(&members.begin.table);
    let under_way = queue.iter().find(|(change, pin)| pin.is_some() || Some(&change.node) != but).map(|(change, pin)| {
        let (kind, whose) = match pin {
            Some(pin) => (pins::kind(pin), pin.scope.to_string()),
            None if status::is_of_ring(change) => (change.kind.name(), "the ring".into()),
            None => (change.kind.name(), change.node.to_string()),
        };
        format!("the {kind} of {whose} is under way; wait, or say --force to queue behind it")
    });
    let mut owners = members.begin.table.serving().map(|record| &record.id);
    let away = owners.find(|&id| Some(id) != but && survey.of(id.as_str()).is_none());
    let away = away.map(|away| format!("{away} cannot be reached; wait until it is back, remove it, or say --force"));
    under_way.into_iter().chain(away).collect()
}

/// Fewer nodes or zones than copies, where there were enough before.
fn too_few(now: &Table, then: &Table) -> Option<String> {
    let copies = usize::from(now.ring().redundancy);
    let (nodes, zones) = (then.serving().count(), status::zones_count(then));
    if nodes < copies && then.serving().count() < now.serving().count() {
        let left = if nodes == 1 { "1 node" } else { &format!("{nodes} nodes") };
        return Some(format!("{left} would be left for {copies} replicas of every item; say --force"));
    }
    let had_enough = status::zones_count(now) >= copies && copies > 1;
    (had_enough && zones < copies).then(|| {
        format!(
            "the replicas would be in only {zones} of the {copies} zones that they need to survive a zone failure; say --force"
        )
    })
}

/// Describes the change that `cancel` would take back, and the work that was done for it in vain.
fn plan_of_cancel(members: &Members, survey: &Survey) -> Result<String, String> {
    let (table, me) = (&members.begin.table, &members.begin.me);
    let queue = changes::queue(table);
    let is_first = queue.first().is_some_and(|head| status::is_of_ring(head) || head.node == *me);
    let what = match queue.first().filter(|head| status::is_of_ring(head)) {
        Some(_) => match changes::first_pin(table) {
            Some(pin) => format!("{} would stay {}", pin.scope, pins::place_text(pin.now.as_ref())),
            None => format!("items would keep {}", copies_text(table.ring().redundancy)),
        },
        None => {
            let record = driver::ordered(table, me, Order::Cancel, unix_ms())?;
            match record.state {
                State::Left => format!("{me} would stay out of the ring, and end"),
                _ => format!("{me} would stay as it is, with weight {}", record.weight),
            }
        }
    };
    let change = status::of(members, survey).changes.into_iter().next().filter(|_| is_first);
    let brought = change.and_then(|change| change.transfer).map_or(0, |transfer| transfer.items_done);
    Ok(match brought {
        0 => format!("{what}; nothing has moved for the change so far"),
        items => format!("{what}; {} items have moved for the change in vain", grouped(items)),
    })
}

/// Takes back what is under way here, or the change of the ring.
fn cancel(members: &mut Members) -> Result<String, String> {
    let (table, me) = (&members.begin.table, &members.begin.me);
    if let Some(pin) = changes::first_pin(table).cloned() {
        let done = format!("{} stays {}", pin.scope, pins::place_text(pin.now.as_ref()));
        return ask_pin(members, pin.scope, pin.now).map(|()| done);
    }
    let head = changes::queue(table).into_iter().next();
    if head.is_some_and(|head| head.kind == ChangeKind::Redundancy) {
        let (before, copies) = (table.clone(), table.ring().redundancy);
        members.begin.table.ask_redundancy(copies, unix_ms());
        members.changed(&before, Source::Here);
        return Ok(format!("items keep {}", copies_text(copies)));
    }
    let record = driver::ordered(table, me, Order::Cancel, unix_ms())?;
    let done = format!("{me} is {}", record.state_name());
    members.write(record, Source::Here)?;
    Ok(done)
}

fn copies_text(copies: u8) -> String {
    if copies == 1 { "one replica".into() } else { format!("{copies} replicas") }
}

/// A plan of something for which no items move.
fn planned(would: String) -> Outcome {
    Outcome { would: Some(would), ..Outcome::default() }
}

/// Reads a pace; `None` for that of each node.
fn pace_of(text: &str) -> Result<Option<u32>, String> {
    if text == "default" {
        return Ok(None);
    }
    text.parse::<u32>().ok().filter(|pace| *pace <= PACE_MAX).map(Some).ok_or_else(|| {
        format!("{text} is no pace: 0 to {PACE_MAX} items a second and core, 0 for no limit, or default for --handoff_rate")
    })
}

/// Describes a pace's effect on running transfers: each core sends at that pace to each node separately; the longest transfer counts.
fn plan_of_pace(text: &str, survey: &Survey) -> Result<String, String> {
    let pace = pace_of(text)?;
    let ways = survey.nodes.iter().flat_map(|node| node.owes.iter().map(move |owed| (node, owed)));
    let left = ways.filter_map(|(node, owed)| {
        let transfer = owed.transfer.filter(|transfer| transfer.items > transfer.items_done)?;
        Some((transfer.items - transfer.items_done, u64::from(node.cores.max(1))))
    });
    let left: Vec<(u64, u64)> = left.collect();
    let what = match pace {
        None => "each node would hand over at its own --handoff_rate".into(),
        Some(0) => "nodes would hand over as fast as they can".into(),
        Some(pace) => format!("each core would hand over {} items a second", grouped(pace.into())),
    };
    let seconds = |pace: u32| left.iter().map(|(items, cores)| items.div_ceil(u64::from(pace) * cores)).max().unwrap_or(0);
    Ok(match pace.filter(|pace| *pace > 0) {
        _ if left.is_empty() => format!("{what}; nothing is under way now"),
        Some(pace) => format!("{what}; what is under way would take about {} more", duration(seconds(pace).max(1))),
        None => format!("{what}; {} items are under way", grouped(left.iter().map(|(items, _)| items).sum())),
    })
}

/// Sets how fast all nodes hand items over.
fn set_pace(members: &mut Members, text: &str) -> Result<String, String> {
    let pace = pace_of(text)?;
    let before = members.begin.table.clone();
    members.begin.table.set_pace(pace, unix_ms());
    members.changed(&before, Source::Here);
    Ok(match pace {
        None => "each node hands over at its own --handoff_rate".into(),
        Some(0) => "nodes hand over as fast as they can".into(),
        Some(pace) => format!("each core hands over {pace} items a second"),
    })
}
