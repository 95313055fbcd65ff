//! Scripts among the clients of `queues`, under the same faults and laws.
//!
//! ```text
//!   keys with a tag   the coordinator runs real Lua that builds its key names; where it cannot, as below
//!   other keys        the same steps, written here, through a `Session`: the interpreter cannot wait for a simulated node
//! ```
//!
//! A transfer reads and then writes each counter, so a command in between would be lost.
//!
//! Lives here: these scripts. Not here: clients, faults and laws (`queues`).

use pbcache::call::batch::{Batch, NOT_SHARED};
use pbcache::call::flag;
use pbcache::cluster::Mistake;
use pbcache::command::Call;
use pbcache::key::KeyName;
use pbcache::types::built_in;
use pbcache::types::holding::{Failure, Outcome, Session};
use pbcache::types::several::Trouble;

use super::queues::{numbers, run_with_scripts};
use super::several::Wire;
use super::typed;
use crate::releases::builds::Build;
use crate::seeds;
use crate::stories::{Story, plan_of};
use crate::world::World;

/// The operation of a script on the keys with its prefix.
#[derive(Clone, Copy)]
pub enum Script {
    Transfer { is_closed: bool },
    Audit,
    Move,
}

impl Script {
    /// Runs it as a node's thread does.
    pub async fn run(self, mut wire: Wire, prefix: String) -> Result<Outcome, Failure> {
        let key = |name: &str| KeyName { database: 0, name: format!("{prefix}{name}").into_bytes().into() };
        for _ in 0..64 {
            let mut session = Session::new(&mut wire, built_in());
            if prefix.starts_with('{')
                && let Some(answers) = session.as_open_group(&key("a"), &self.in_lua(&prefix)).await?
            {
                return Ok(Outcome::Answered(answers.concat()));
            }
            match self {
                Self::Transfer { is_closed: true } => session.hold_in_order([key("a"), key("b")].iter()).await,
                _ => session.take_turn().await,
            }
            let answer = self.steps(&mut session, &prefix).await;
            match session.finish().await {
                Err(Failure::Trouble(Trouble::Changed)) => {}
                ended => return ended.map(|()| Outcome::Answered(answer)),
            }
        }
        Err(Trouble::Changed.into())
    }

    fn in_lua(self, prefix: &str) -> Batch {
        let text = match self {
            Self::Transfer { .. } => {
                "for _, name in ipairs({'b', 'a'}) do
                    redis.call('set', ARGV[1] .. name, (redis.call('get', ARGV[1] .. name) or 0) + (name == 'a' and -1 or 1))
                end"
            }
            Self::Audit => "return {redis.call('get', ARGV[1] .. 'b'), redis.call('get', ARGV[1] .. 'a')}",
            Self::Move => "return redis.call('lmove', ARGV[1] .. 'jobs', ARGV[1] .. 'taken', 'left', 'right')",
        };
        let (call, mut batch) = (Call { writes: true, ..call_of("eval") }, Batch::default());
        batch.push(call, ["eval", text, "0", prefix].map(typed::framed).concat().as_bytes());
        batch
    }

    async fn steps(self, session: &mut Session<'_, Wire>, prefix: &str) -> Vec<u8> {
        let mut call = async |command: &str| {
            let command = command.replace('@', prefix);
            let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            session.execute(call_of(command.split(' ').next().unwrap()), &words).await.unwrap()
        };
        match self {
            Self::Transfer { .. } => {
                let next = |answer: Vec<u8>| numbers(&answer).first().map_or(1, |count| count + 1);
                // Against the order of other holders, so that they meet.
                let (b, a) = (next(call("get @b").await), next(call("get @a").await));
                [call(&format!("set @b {b}")).await, call(&format!("set @a -{a}")).await].concat()
            }
            Self::Audit => [call("get @b").await, call("get @a").await].concat(),
            Self::Move => call("lmove @jobs @taken left right").await,
        }
    }
}

fn call_of(name: &str) -> Call {
    let number = built_in().find(name).unwrap();
    Call { number, writes: built_in().spec(number).unwrap().flags & flag::WRITE != 0, ..Call::default() }
}

#[test]
#[ignore = "slow"]
fn scripts_are_alone_and_nothing_acknowledged_is_lost_whoever_dies() {
    let runs = seeds::sample(100).into_iter().map(|seed| (seed, run_with_scripts(seed, None)));
    let failures: Vec<_> = runs.filter(|(_, broken)| !broken.is_empty()).collect();
    assert!(failures.is_empty(), "SIMULATION_SEED and what it breaks: {failures:?}");
}

/// Odd seeds have tags.
#[test]
fn a_script_whose_second_key_is_not_copied_or_whose_keys_are_not_held_is_caught() {
    for (law, first, mistake) in [("whole", 1, Mistake::SecondKeyForgotten), ("alone", 0, Mistake::HoldsForgotten)] {
        let breaks = |seed: &u64| run_with_scripts(*seed, Some(mistake)).iter().any(|sentence| sentence.starts_with(law));
        let seed = (first..400).step_by(2).find(breaks).unwrap_or_else(|| panic!("no seed breaks the law {law}"));
        assert_eq!(run_with_scripts(seed, None), [""; 0]);
    }
}

#[test]
fn a_node_without_scripts_gets_their_effects_and_refuses_to_run_one() {
    let builds = [Build::current, Build::of_protocol_6].map(|build| build(1 << 20));
    let mut story = Story::of_world(World::of_builds(plan_of(vec![1; 2], 2, None), builds.into(), 1));
    let key_of = |node| (0..100).map(|number| format!("k{number}")).find(|key| story.world.owners_of(key)[0] == node).unwrap();
    let [own, other] = [0, 1].map(key_of);
    let mut eval = |key: &str| story.ask(0, &typed::words(&["EVAL", "return redis.call('incr', KEYS[1])", "1", key]));
    assert_eq!([eval(&other), eval(&own)], [format!("-{NOT_SHARED}"), ":1".into()]);
    assert_eq!([story.value_at(1, &other), story.value_at(1, &own)], [None, Some("1".into())]);
    assert_eq!(story.world.broken, [""; 0]);
}
