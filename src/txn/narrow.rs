//! Executes an intersection, a difference or a stored range on keys of several nodes, without copying their long values.
//!
//! ```text
//!   SINTERSTORE out few many      lock: `few` is short, and comes whole; `out` and `many` tell their types and sizes
//!                                 read: SMISMEMBER many, with the members of `few`
//!                                 run the command on `few` and on this part of `many`; write `out`
//! ```
//!
//! The *pivot* is the source that bounds the result: the shortest one of an intersection, the first one of a difference. Only its members
//! matter in the others. A target is overwritten, so only its version matters. No partial copy is ever written back.
//!
//! Lives here: these commands, and the partial copies. Not here: running a command on copies, and its writes (`strategies`).

use std::collections::BTreeMap;

use super::attempt::{Attempt, Look, Write};
use super::plan::Plan;
use super::replies::{self, Reply};
use super::strategies::{self, Copies, batch_of, look_at};
use super::{AGAIN, Failure, Job, Nodes, Outcome};
use crate::call::batch::{self, Batch, NOT_SHARED, Runner};
use crate::call::images::{self, Form, Images};
use crate::call::words::with_words;
use crate::call::{Answer, Kind, Protocol, Random, Registry, flag, parse_integer};
use crate::command::Call;
use crate::key::KeyName;
use crate::resp::Element;
use crate::time::Timestamp;
use crate::txn::optimistic::{Question, Several, Trouble};
use crate::types::transfer;

/// A command that needs only parts of its keys.
pub(super) struct Narrow {
    sources: Vec<KeyName>,
    target: Option<KeyName>,
    need: Need,
    /// Sorted sets are valid sources.
    takes_scores: bool,
}

/// The part of its sources that a command reads.
enum Need {
    Intersection,
    Difference,
    /// The arguments of `ZRANGESTORE` behind its keys.
    Range(Vec<Vec<u8>>),
    All,
}

type Operands = BTreeMap<KeyName, Input>;

/// A locked key.
enum Input {
    /// The reply of `pass|take`.
    Whole(Vec<u8>),
    Long {
        type_name: Vec<u8>,
        bytes: usize,
        version: u64,
    },
}

impl Narrow {
    /// `None` for any other job.
    pub(super) fn of(job: &Job<'_>) -> Option<Self> {
        let is_single = job.transaction.is_none() && job.copied.is_empty() && job.watched.is_empty();
        let (call, words) = batch::calls(&job.batch.bytes).next().filter(|_| is_single)?;
        let spec = job.registry.spec(call.number)?;
        with_words(words, call.is_line, |words| {
            let need = match spec.name {
                "sinter" | "sintercard" | "sinterstore" | "zinter" | "zintercard" | "zinterstore" => Need::Intersection,
                "sdiff" | "sdiffstore" | "zdiff" | "zdiffstore" => Need::Difference,
                "zrangestore" if words.len() > 4 && is_short_range(&words[3..]) => {
                    Need::Range(words[3..].iter().map(|word| word.to_vec()).collect())
                }
                "sunionstore" | "zunionstore" | "zrangestore" => Need::All,
                _ => return None,
            };
            let (mut sources, mut target) = (Vec::new(), None);
            let note = |index: usize| {
                let key = KeyName { database: call.database, name: words[index].into() };
                if index == 1 && spec.name.ends_with("store") { target = Some(key) } else { sources.push(key) }
            };
            spec.each_key(words.len(), |index| words[index], note).ok()?;
            // A command on one key goes to its coordinator.
            let has_several_keys = sources.iter().chain(&target).any(|key| Some(key) != sources.first());
            has_several_keys.then(|| Self { sources, target, need, takes_scores: spec.name.starts_with('z') })
        })
    }

    /// Whether a source may have this type.
    fn takes(&self, type_name: &[u8]) -> bool {
        type_name == b"set" || (type_name == b"zset" && self.takes_scores)
    }

    /// The source whose members bound the result.
    fn pivot(&self, operands: &Operands) -> Option<&KeyName> {
        match self.need {
            Need::Intersection => self.sources.iter().min_by_key(|key| operands.get(*key).map(Input::bytes)),
            Need::Difference => self.sources.first(),
            Need::Range(_) | Need::All => None,
        }
    }
}

impl Input {
    fn read(answer: Vec<u8>) -> Option<Self> {
        let Some([type_name, bytes, version]) = replies::split_array(&answer).and_then(|parts| <[_; 3]>::try_from(parts).ok())
        else {
            return Some(Self::Whole(answer));
        };
        let bytes = usize::try_from(parse_integer(Element::first(&bytes)?.as_number()?)?).ok()?;
        let version = u64::from_le_bytes(replies::bulk(&version)?.try_into().ok()?);
        Some(Self::Long { type_name: replies::bulk(&type_name)?.to_vec(), bytes, version })
    }

    fn is_long(&self) -> bool {
        matches!(self, Self::Long { .. })
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Whole(answer) => answer.len(),
            Self::Long { bytes, .. } => *bytes,
        }
    }
}

/// Makes one attempt. If a coordinator runs a release without `pass|peek`, it empties `narrow`, so that the next one copies all values.
pub(super) async fn execute(
    attempt: &mut Attempt<'_, impl Nodes>,
    plan: &Plan,
    narrow: &mut Option<Narrow>,
) -> Result<Outcome, Failure> {
    let (registry, parts) = (attempt.job.registry, narrow.as_ref().ok_or(AGAIN)?);
    let Some(mut operands) = lock(attempt, plan, parts).await? else {
        *narrow = None;
        return Err(AGAIN);
    };
    let narrow = parts;
    let mut commands = plan.local.clone();
    if let (Need::Range(arguments), [source], Some(target)) = (&narrow.need, &narrow.sources[..], &narrow.target)
        && operands[source].is_long()
    {
        let arguments = arguments.iter().map(Vec::as_slice).chain([&b"withscores"[..]]);
        let range = read(attempt, vec![(source.clone(), command(registry, "zrange", source, arguments))]).await?.concat();
        let Some(range) = bulks(&range) else { return Ok(Outcome::Answered(range)) };
        let entries = range.as_chunks().0.iter().flat_map(|[member, score]| [&score[..], member]).collect();
        operands.insert(source.clone(), partial_copy(registry, "zadd", source, entries));
        commands = command(registry, "zrangestore", target, [&*source.name, b"0", b"-1"]);
    } else if let Some(pivot) = narrow.pivot(&operands).filter(|_| operands.values().any(Input::is_long)) {
        take_long(attempt, &mut operands, |key| key == pivot).await?;
        filter_long(attempt, &mut operands, pivot).await?;
    }
    take_long(attempt, &mut operands, |_| true).await?;
    let values =
        operands.into_values().filter_map(|operand| if let Input::Whole(value) = operand { Some(value) } else { None });
    let copies = Copies { values: values.collect(), commands: &commands, replies: BTreeMap::new() };
    strategies::run_on_copies(attempt, plan, copies).await
}

/// Locks all keys. Only sources of a valid type are `Long` in the result. `None` if a coordinator is too old.
async fn lock(attempt: &mut Attempt<'_, impl Nodes>, plan: &Plan, narrow: &Narrow) -> Result<Option<Operands>, Failure> {
    let registry = attempt.job.registry;
    let look = |key: &KeyName, part| {
        let (whole, is_source) = (look_at(key, part, registry), narrow.sources.contains(key));
        // A later read would release the lock that the write needs.
        let is_whole = is_source && (narrow.target.as_ref() == Some(key) || matches!(narrow.need, Need::All));
        if is_whole { whole } else { Look { commands: batch_of(&Question::peek(key, SHORT_BYTES), registry), ..whole } }
    };
    let replies = match attempt.hold(plan.parts.iter().map(|(key, part)| (key, look(key, part))).collect()).await {
        Err(Failure::Refused(line)) if line[1..].starts_with(NOT_SHARED.as_bytes()) => return Ok(None),
        replies => replies?,
    };
    let mut operands = Operands::new();
    for (key, Reply { answers, .. }) in replies {
        let operand = match Input::read(answers.concat()).ok_or(Trouble::Away)? {
            Input::Long { type_name, version, .. } if !(narrow.sources.contains(&key) && narrow.takes(&type_name)) => {
                // The command overwrites it, or fails on its type, as it does with any string.
                whole(&images::Value {
                    kind: Kind::STRING,
                    form: Form::Packed(Vec::new()),
                    deadline: None,
                    client_flags: 0,
                    version,
                })
            }
            operand => operand,
        };
        operands.insert(key, operand);
    }
    Ok(plan.parts.keys().all(|key| attempt.holds(key)).then_some(operands))
}

/// Fetches the selected long sources whole.
async fn take_long(
    attempt: &mut Attempt<'_, impl Nodes>,
    operands: &mut Operands,
    is_selected: impl Fn(&KeyName) -> bool,
) -> Result<(), Failure> {
    let registry = attempt.job.registry;
    let keys: Vec<KeyName> =
        operands.iter().filter(|(key, operand)| operand.is_long() && is_selected(key)).map(|(key, _)| key.clone()).collect();
    let answers =
        read(attempt, keys.iter().map(|key| (key.clone(), batch_of(&Question::take(key), registry))).collect()).await?;
    operands.extend(keys.into_iter().zip(answers.into_iter().map(Input::Whole)));
    Ok(())
}

/// Fetches the pivot's members from the sources that are much longer than the pivot.
async fn filter_long(attempt: &mut Attempt<'_, impl Nodes>, operands: &mut Operands, pivot: &KeyName) -> Result<(), Failure> {
    let (registry, bytes_min) = (attempt.job.registry, operands[pivot].bytes() * FILTERED_FACTOR_MIN);
    let (members, mut asked) = (members_of(registry, pivot, &operands[pivot]), Vec::new());
    for (key, operand) in operands.iter_mut().filter(|(_, operand)| operand.bytes() >= bytes_min) {
        match operand {
            Input::Whole(_) => {}
            Input::Long { .. } if members.is_empty() => *operand = Input::Whole(ABSENT.into()),
            Input::Long { type_name, .. } => asked.push((key.clone(), type_name == b"zset")),
        }
    }
    let question = |(key, has_scores): &(KeyName, bool)| {
        let name = if *has_scores { "zmscore" } else { "smismember" };
        (key.clone(), command(registry, name, key, members.iter().map(Vec::as_slice)))
    };
    let answers = read(attempt, asked.iter().map(question).collect()).await?;
    for ((key, has_scores), answer) in asked.into_iter().zip(answers) {
        let found = replies::split_array(&answer).ok_or(Failure::Refused(answer))?;
        let pairs = members.iter().map(Vec::as_slice).zip(&found);
        let copy = if has_scores {
            let entries = pairs.filter_map(|(member, score)| Some([replies::bulk(score)?, member]));
            partial_copy(registry, "zadd", &key, entries.flatten().collect())
        } else {
            partial_copy(
                registry,
                "sadd",
                &key,
                pairs.filter(|(_, flag)| *flag == b":1\r\n").map(|(member, _)| member).collect(),
            )
        };
        operands.insert(key, copy);
    }
    Ok(())
}

/// Executes one read on each of these locked keys, which releases them. Returns the answers in the same order.
async fn read(attempt: &mut Attempt<'_, impl Nodes>, reads: Vec<(KeyName, Batch)>) -> Result<Vec<Vec<u8>>, Failure> {
    let reads = reads.into_iter().map(|(key, commands)| Write { key, commands, needs_unchanged: true });
    let answer = |reply: Result<Reply, Failure>| match reply {
        Err(Failure::Trouble(Trouble::Unknown)) => Err(Trouble::Away.into()),
        reply => Ok(reply?.answers.concat()),
    };
    attempt.write_each(reads.collect()).await.into_iter().map(answer).collect()
}

/// The members of a whole set or sorted set; none for any other value, on which the command fails anyway.
fn members_of(registry: &Registry, key: &KeyName, operand: &Input) -> Vec<Vec<u8>> {
    let Input::Whole(value) = operand else { return Vec::new() };
    let mut images =
        strategies::take(&mut Several::new([key.clone()]), registry, std::slice::from_ref(value)).unwrap_or_default();
    let images = images.entry(key.database).or_default();
    let commands = [command(registry, "smembers", key, []), command(registry, "zrange", key, [&b"0"[..], b"-1"])];
    commands.iter().find_map(|command| bulks(&run(registry, command, images))).unwrap_or_default()
}

/// The value that `SADD` or `ZADD` with these arguments makes.
fn partial_copy(registry: &Registry, name: &str, key: &KeyName, arguments: Vec<&[u8]>) -> Input {
    let mut images = Images::default();
    run(registry, &command(registry, name, key, arguments), &mut images);
    images.take_out(&key.name).and_then(|image| image.value).map_or(Input::Whole(ABSENT.into()), |value| whole(&value))
}

/// A value as `pass|take` shows it.
fn whole(value: &images::Value) -> Input {
    let ((head, packed), mut answer) = (transfer::write(value), Vec::new());
    Answer::new(&mut answer, Protocol::Resp2).bulk(&[head, packed].concat());
    Input::Whole(answer)
}

/// Runs a command on copies, unseen by clients and statistics.
fn run(registry: &Registry, command: &Batch, images: &mut Images) -> Vec<u8> {
    let (mut runner, mut answer) =
        (Runner { registry, now: Timestamp::default(), random: &mut Random(1), events: None }, Vec::new());
    batch::calls(&command.bytes).for_each(|(call, words)| runner.run_among(call, words, images, &mut answer));
    answer
}

/// A command whose first argument is a key.
fn command<'a>(
    registry: &'a Registry,
    name: &'a str,
    key: &'a KeyName,
    arguments: impl IntoIterator<Item = &'a [u8]>,
) -> Batch {
    let (number, mut words, mut batch) = (registry.find(name).unwrap_or(u16::MAX - 1), Vec::new(), Batch::default());
    let writes = registry.spec(number).is_some_and(|spec| spec.flags & flag::WRITE != 0);
    [name.as_bytes(), &key.name]
        .into_iter()
        .chain(arguments)
        .for_each(|word| Answer::new(&mut words, Protocol::Resp2).bulk(word));
    batch.push(Call { number, writes, database: key.database, ..Call::default() }, &words);
    batch
}

/// The elements of an array of bulk strings.
fn bulks(answer: &[u8]) -> Option<Vec<Vec<u8>>> {
    replies::split_array(answer)?.iter().map(|element| replies::bulk(element).map(<[u8]>::to_vec)).collect()
}

/// Whether these arguments of `ZRANGESTORE` select few members, and `ZRANGE` takes them with `WITHSCORES`.
fn is_short_range(arguments: &[&[u8]]) -> bool {
    let find =
        |option: &str| arguments.iter().skip(2).position(|word| word.eq_ignore_ascii_case(option.as_bytes())).map(|at| at + 2);
    let number = |index: usize| arguments.get(index).and_then(|word| parse_integer(word));
    let count = match find("byscore") {
        Some(_) => find("limit").and_then(|index| number(index + 2)),
        None => number(0)
            .zip(number(1))
            .filter(|(start, stop)| (*start < 0) == (*stop < 0))
            .map(|(start, stop)| (stop - start).max(0)),
    };
    find("bylex").or(find("withscores")).is_none() && count.is_some_and(|count| (0..=RANGE_COUNT_MAX).contains(&count))
}

/// A value up to this length comes with its lock, which saves a round trip.
const SHORT_BYTES: usize = 8 << 10;
/// A member takes up to so many times as many bytes in a question and its answer as in a packed value.
const FILTERED_FACTOR_MIN: usize = 4;
/// With more members, the reply of `ZRANGE` might exceed a frame although the packed value does not.
const RANGE_COUNT_MAX: i64 = 10_000;
const ABSENT: &[u8] = b"$-1\r\n";
