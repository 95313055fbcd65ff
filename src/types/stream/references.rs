//! Removing entries with regard to the groups that refer to them: `XDELEX`, `XACKDEL`, and the policies that trimming shares.
//!
//! ```text
//!   KEEPREF   the entry goes; it stays pending          ACKED   the entry goes only if every group has read and acknowledged it
//!   DELREF    the entry goes, and is pending no more
//! ```
//!
//! Lives here: the policies and both commands. Not here: which entries a trim concerns (`trimming`).

use super::access::{self, Edit, View};
use super::changes::Change;
use super::groups::{Group, Name};
use super::id::Id;
use super::{CLASS, is};
use crate::call::{Done, Fault, Work, parse_integer};

/// How the removal of an entry treats the groups.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Policy {
    #[default]
    Keep,
    Delete,
    Acknowledged,
}

impl Policy {
    #[inline]
    pub fn parse(word: &[u8]) -> Option<Self> {
        let all = [("keepref", Self::Keep), ("delref", Self::Delete), ("acked", Self::Acknowledged)];
        all.into_iter().find_map(|(name, policy)| is(word, name).then_some(policy))
    }
}

/// Whether some group has not read an id, or has it pending.
pub(super) fn is_referenced(view: View<'_>, id: Id) -> bool {
    view.groups().any(|(_, group)| group.progress.last < id || group.pending.get(id).is_some())
}

/// Settles the pending entries that `choose` names in each group.
pub(super) fn settle(edit: &mut Edit<'_>, choose: impl Fn(View<'_>, &Group) -> Vec<Id>) {
    let view = edit.view();
    let chosen = view.groups().map(|(name, group)| (name, group.progress, choose(view, group)));
    let chosen = chosen.filter(|(.., ids)| !ids.is_empty()).map(|(name, progress, ids)| (Name::from(name), progress, ids));
    for (name, progress, ids) in chosen.collect::<Vec<_>>() {
        edit.apply_all([Change::Group(&name, progress)].into_iter().chain(ids.into_iter().map(Change::Settled)));
    }
}

/// `XDELEX key [KEEPREF|DELREF|ACKED] IDS count id ..`
pub(super) fn delete(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    run(work, words[1], None, &words[2..])
}

/// `XACKDEL key group [KEEPREF|DELREF|ACKED] IDS count id ..`
pub(super) fn acknowledge_and_delete(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    run(work, words[1], Some(words[2]), &words[3..])
}

fn run(work: &mut Work<'_>, key: &[u8], group: Option<&[u8]>, options: &[&[u8]]) -> Result<Done, Fault> {
    let (removal, ids, mut plans) = access::read(work.keys, key, |view| {
        let (policy, words) = parse(options)?;
        let removal = Removal { group, policy };
        let Some(view) = view.filter(|view| group.is_none_or(|name| view.group(name).is_some())) else {
            return Ok((removal, Vec::new(), vec![Plan::ABSENT; words.len()]));
        };
        let ids: Vec<Id> = words.iter().map(|word| Id::parse(word)).collect::<Result<_, _>>()?;
        let plans = ids.iter().map(|id| removal.plan(view, *id)).collect();
        Ok((removal, ids, plans))
    })?;
    if plans.iter().any(|plan| plan.erases || plan.settles) {
        let mut edit = Edit::open(work.keys, key)?;
        // Planned again, because an id may be named twice.
        plans = ids.into_iter().map(|id| removal.execute(&mut edit, id)).collect();
        edit.save(work.keys, key)?;
    }
    if plans.iter().any(|plan| plan.erases) {
        work.event(CLASS, "xdel", key);
    }
    work.answer.array(plans.len());
    plans.iter().for_each(|plan| work.answer.integer(plan.reply));
    Ok(Done::Answered)
}

/// The policy, and the words of the ids.
fn parse<'w, 'a>(mut words: &'w [&'a [u8]]) -> Result<(Policy, &'w [&'a [u8]]), Fault> {
    let (mut policy, mut ids) = (None, None);
    loop {
        words = match words {
            [] => return Ok((policy.unwrap_or_default(), ids.ok_or(Fault::Line("ERR IDS option is required"))?)),
            [name, count, rest @ ..] if is(name, "ids") => {
                let count = parse_integer(count).filter(|count| *count > 0);
                let count = count.ok_or(Fault::Line("ERR Number of IDs must be a positive integer"))?;
                let too_few = Fault::Line("ERR The `numids` parameter must match the number of arguments");
                let (named, rest) = rest.split_at_checked(count as usize).ok_or(too_few)?;
                ids = Some(named);
                rest
            }
            [name, rest @ ..] => {
                policy = Some(Policy::parse(name).filter(|_| policy.is_none()).ok_or(Fault::SYNTAX)?);
                rest
            }
        };
    }
}

/// One of the two commands, without its ids.
#[derive(Clone, Copy)]
struct Removal<'a> {
    /// The group that acknowledges.
    group: Option<&'a [u8]>,
    policy: Policy,
}

/// The effect of a removal on one id.
#[derive(Clone, Copy)]
struct Plan {
    settles: bool,
    erases: bool,
    /// -1 for an unknown id, 1 for a deleted entry, 2 for one that a group still needs.
    reply: i64,
}

impl Plan {
    const ABSENT: Self = Self { settles: false, erases: false, reply: -1 };
}

impl Removal<'_> {
    fn plan(self, view: View<'_>, id: Id) -> Plan {
        let is_pending = |group: &Group| group.pending.get(id).is_some();
        let settles = match self.group {
            Some(name) if view.group(name).is_some_and(is_pending) => true,
            Some(_) => return Plan::ABSENT,
            None => self.policy == Policy::Delete && view.groups().any(|(_, group)| is_pending(group)),
        };
        let is_needed =
            |(name, group): (&[u8], &Group)| group.progress.last < id || (Some(name) != self.group && is_pending(group));
        if self.policy == Policy::Acknowledged && view.groups().any(is_needed) {
            return Plan { settles, erases: false, reply: 2 };
        }
        let erases = view.find(id).is_some();
        Plan { settles, erases, reply: if erases || self.group.is_some() { 1 } else { -1 } }
    }

    fn execute(self, edit: &mut Edit<'_>, id: Id) -> Plan {
        let plan = self.plan(edit.view(), id);
        if plan.settles && self.policy == Policy::Delete {
            settle(edit, |_, group| group.pending.get(id).map(|_| id).into_iter().collect());
        } else if let Some(name) = self.group.filter(|_| plan.settles)
            && let Some(group) = edit.view().group(name)
        {
            edit.apply_all([Change::Group(name, group.progress), Change::Settled(id)]);
        }
        if plan.erases {
            edit.apply(Change::Erase(id));
        }
        plan
    }
}
