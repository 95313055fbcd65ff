//! The histories in each set-up, with clients at all nodes. A case is one promise of `docs/guarantees.md` in one database.
//!
//! Each promise has a case of its own, so that a known failure of one leaves the others checked.
//!
//! Lives here: the commands of each promise. Not here: the search (`histories`), the verdict (`crate::setups`).

use support::deployment::Deployment;
use support::random::Random;
use support::setups::{POOL, POOL_8_CORES, Setup};

use super::{CLIENTS_COUNT, Call, Command, KEYS_COUNT, QUEUES_COUNT, Round, read_state_of, rounds_count};
use crate::setups::known_failures::Verdict;
use crate::setups::{PLAIN_DATABASE, case_hash, case_name, databases, in_each_setup, runs_all};

in_each_setup!(
    #[ignore = "slow"]
    check
);

mod quick {
    crate::setups::in_each_setup!(super::check_briefly);
}

fn check(setup: Setup) {
    let rounds_count = if runs_all() { rounds_count() } else { rounds_count() / 20 };
    let mut verdict = Verdict::new(&setup, "histories");
    let mut deployment = Deployment::start(setup);
    for case in cases(setup) {
        if verdict.selects(&case.name(), true) {
            verdict.record(&case.name(), case.run(&mut deployment, rounds_count));
        }
    }
    deployment.verify();
    verdict.finish();
    if setup == POOL && runs_all() {
        check(POOL_8_CORES);
    }
}

fn check_briefly(setup: Setup) {
    let mut deployment = Deployment::start(setup);
    for case in cases(setup).iter().filter(|case| case.promise == Promise::KeyOrder) {
        case.run(&mut deployment, 10).unwrap();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    /// The commands of a pipeline on one key take effect in order.
    KeyOrder,
    /// Transactions, scripts, renames and moves are atomic.
    Transactions,
    /// Of two `MSET`s, one wins as a whole.
    WholeMsets,
    /// `MSET`, `MGET` and `DEL` are atomic.
    SeveralKeys,
    /// All commands on keys have one order, which keeps that of each pipeline.
    PipelineOrder,
    /// The same with `DBSIZE`, `KEYS` and flushes.
    AllKeys,
}

struct Case {
    setup: Setup,
    promise: Promise,
    database: u8,
}

fn cases(setup: Setup) -> Vec<Case> {
    let mut promises = vec![Promise::KeyOrder, Promise::Transactions, Promise::WholeMsets];
    let mut cases = Vec::new();
    // A ring makes none of these promises.
    if !setup.is_ring() {
        promises.extend([Promise::SeveralKeys, Promise::PipelineOrder]);
        // The model cannot count the keys that fill a cache.
        cases.push(Case { setup, promise: Promise::AllKeys, database: if setup.full { PLAIN_DATABASE } else { 0 } });
    }
    for database in databases(&setup) {
        cases.extend(promises.iter().map(|&promise| Case { setup, promise, database }));
    }
    cases.extend(setup.ordered_database.map(|database| Case { setup, promise: Promise::PipelineOrder, database }));
    cases
}

impl Case {
    fn name(&self) -> String {
        case_name(&format!("{:?}", self.promise), self.database)
    }

    fn is_ordered(&self) -> bool {
        self.setup.ordered_database == Some(self.database)
    }

    fn run(&self, deployment: &mut Deployment, rounds_count: u64) -> Result<(), String> {
        deployment.reset([self.database]);
        // An ordered database promises its order within a hash tag. Its rounds are slow, because each write is synced.
        let (tag, rounds_count) = if self.is_ordered() { ("{tag}", rounds_count / 4) } else { ("", rounds_count) };
        let mut random = Random(case_hash(&self.setup, &self.name()) as u64);
        let mut clients: [_; CLIENTS_COUNT] = std::array::from_fn(|number| deployment.connect(number, self.database));
        let mut start = read_state_of(&mut clients[0], tag);
        for number in 0..rounds_count as usize {
            let sent = clients.each_ref().map(|_| self.draw(&mut random));
            for (client, commands) in clients.iter_mut().zip(&sent) {
                let requests = commands.iter().map(Command::requests).collect::<Vec<_>>().join("; ");
                client.send(&requests.replace(" k", &format!(" {tag}k")).replace(" q", &format!(" {tag}q")));
            }
            let mut pipelines = Vec::new();
            for (client, commands) in clients.iter_mut().zip(sent) {
                let calls = commands.into_iter().map(|command| command.answered(client));
                pipelines.push(calls.map(|Call(command, answer)| Call(command, answer.replace(tag, ""))).collect());
            }
            let round = Round { start, pipelines, end: read_state_of(&mut clients[number % CLIENTS_COUNT], tag) };
            let has_order = match self.promise {
                Promise::KeyOrder => (0..KEYS_COUNT + QUEUES_COUNT).all(|key| project(&round, key).has_order()),
                _ => round.has_order(),
            };
            if !has_order {
                return Err(format!("no order explains round {number}\n{round:?}"));
            }
            start = round.end;
        }
        Ok(())
    }

    /// One client's commands in a round. Promises of atomicity get no pipelines, whose order is another promise.
    fn draw(&self, random: &mut Random) -> Vec<Command> {
        let count = match self.promise {
            Promise::Transactions | Promise::WholeMsets | Promise::SeveralKeys => 1,
            Promise::KeyOrder | Promise::PipelineOrder | Promise::AllKeys => 1 + random.below(5) as usize,
        };
        std::iter::repeat_with(|| Command::draw(random)).filter(|command| self.covers(command)).take(count).collect()
    }

    fn covers(&self, command: &Command) -> bool {
        let has_key_list = matches!(command, Command::SetAll(..) | Command::GetAll(_) | Command::Delete(_));
        match command {
            // It would empty the cache.
            Command::Flush("FLUSHALL") if self.setup.full => false,
            // A script without `KEYS` has no hash tag.
            Command::Copy(_, _, true) if self.is_ordered() => false,
            Command::Count | Command::Names | Command::Flush(_) | Command::CountBetween(..) => self.promise == Promise::AllKeys,
            _ => match self.promise {
                Promise::KeyOrder => only_key(command).is_some(),
                Promise::Transactions => !has_key_list,
                Promise::WholeMsets => matches!(command, Command::SetAll(..)),
                Promise::SeveralKeys => has_key_list,
                Promise::PipelineOrder | Promise::AllKeys => true,
            },
        }
    }
}

/// The key of a command that has just one. Queues are numbered after the strings.
fn only_key(command: &Command) -> Option<usize> {
    match *command {
        Command::Set(key, _) | Command::Get(key) | Command::Increment(key) => Some(key),
        Command::Push(queue) | Command::Pop(queue) => Some(KEYS_COUNT + queue),
        _ => None,
    }
}

/// The round without the commands on other keys.
fn project(round: &Round, key: usize) -> Round {
    let mut end = round.start;
    match key.checked_sub(KEYS_COUNT) {
        None => end.values[key] = round.end.values[key],
        Some(queue) => end.lengths[queue] = round.end.lengths[queue],
    }
    let mut pipelines = round.pipelines.clone();
    pipelines.iter_mut().for_each(|calls| calls.retain(|call| only_key(&call.0) == Some(key)));
    Round { start: round.start, pipelines, end }
}
