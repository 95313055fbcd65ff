//! One log under seeded writes, faults and restarts, on a disk that answers late and out of order. Copies of the disk lose power all the time.
//!
//! | law | after any crash |
//! |---|---|
//! | opens | the log is read, and no damage is reported |
//! | whole-turns | the items are those at the end of some turn |
//! | durable | that turn is not before the last one that was called durable |
//! | versions | new versions lie above all that were given |
//! | rests | (without a crash) a log that is left alone becomes durable and asks nothing more |

use pbcache::storage::{Ask, Fault, Log, Mistake, Syncing, Trouble};

use super::store::{Items, ORIGIN, Store, recover};
use super::{SimulatedDisk, small_options};
use crate::{Random, seeds};

struct Run {
    store: Store,
    random: Random,
    mistake: Option<Mistake>,
    /// The items at each position since the last start.
    history: Vec<Items>,
    /// Asks under way, with their results once the disk has obeyed.
    asks: Vec<(Ask, Option<Result<usize, Fault>>)>,
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<(), String> {
    let mut options = small_options(ORIGIN, [Syncing::Always, Syncing::EverySecond][seed as usize % 2], seed);
    options.disk_bytes = [512 << 10, 4 << 20][seed as usize / 2 % 2];
    let mut run = Run { store: Store::new(options), random: Random(seed), mistake, history: Vec::new(), asks: Vec::new() };
    run.restart()?;
    for _ in 0..2500 {
        run.step()?;
    }
    run.rest()
}

impl Run {
    fn step(&mut self) -> Result<(), String> {
        let store = &mut self.store;
        match self.random.below(1000) {
            0..120 => self.write(),
            120..270 => self.end_turn(),
            270..320 => store.now = store.now + [1, 10, 600][self.random.below(3) as usize],
            320..360 => self.judge_power_loss()?,
            360..364 => self.restart()?,
            364 => store.disk.failing_writes = 1 + self.random.below(3) as u32,
            365 => store.disk.short_writes = 1,
            366 => store.disk.failing_syncs = 1,
            367 => store.disk.capacity_bytes = store.disk.used_bytes(),
            368..373 => store.disk.capacity_bytes = u64::MAX,
            373 => store.log.clean_all(),
            374 => store.log.seal(),
            375 => store.log.hold_files(true),
            376..386 => store.log.hold_files(false),
            386..390 => store.log.sync_soon(),
            _ => self.move_ask(),
        }
        while let Some(ask) = self.store.log.poll(self.store.now) {
            self.asks.push((ask, None));
        }
        assert!(self.asks.len() <= 4);
        assert!(self.store.log.deadline().is_none_or(|at| at > self.store.now), "a deadline has passed without an ask");
        if self.store.log.trouble().is_some_and(Trouble::is_final) {
            assert!(self.store.log.status().faults_count > 0 || self.mistake.is_some(), "broken without a fault");
            self.restart()?;
        }
        Ok(())
    }

    fn write(&mut self) {
        if !self.store.log.has_room(self.store.now) {
            return;
        }
        for _ in 0..=self.random.below(4) {
            let key = self.random.below(40).min(self.random.below(40)) as u16;
            match self.random.below(50) {
                0..10 => self.store.delete(key),
                10 => self.store.set(key, self.random.below(50_000) as usize),
                11..20 => self.store.set(key, self.random.below(6000) as usize),
                _ => self.store.set(key, self.random.below(300) as usize),
            }
        }
    }

    fn end_turn(&mut self) {
        self.store.log.set_live_bytes(self.store.live_bytes());
        self.store.end_turn();
        if self.store.log.appended().0 as usize == self.history.len() {
            self.history.push(self.store.items.clone());
        }
    }

    fn move_ask(&mut self) {
        if self.asks.is_empty() {
            return;
        }
        match self.asks.swap_remove(self.random.below(self.asks.len() as u64) as usize) {
            (ask, Some(result)) => self.store.log.handle(ask, result, self.store.now),
            (mut ask, None) => {
                let result = self.store.disk.obey(&mut ask);
                self.asks.push((ask, Some(result)));
            }
        }
    }

    fn judge_power_loss(&mut self) -> Result<(), String> {
        let mut disk = self.store.disk.clone();
        disk.reseed(self.random.draw());
        disk.lose_power();
        self.judge(&mut disk)
    }

    fn judge(&self, disk: &mut SimulatedDisk) -> Result<(), String> {
        let (items, recovered) = recover(disk).map_err(|error| format!("opens: {error}"))?;
        let durable = self.store.log.durable().0.0 as usize;
        match self.history.iter().rposition(|known| *known == items) {
            None => Err("whole-turns: no turn has ended with these items".into()),
            Some(position) if position < durable => Err(format!("durable: back at turn {position}, before {durable}")),
            _ if recovered.damaged_frames_count > 0 && self.mistake.is_none() => Err("opens: damage without rot".into()),
            _ if recovered.version_limit().bits() <= self.store.clock => Err("versions: one may be given twice".into()),
            _ => Ok(()),
        }
    }

    /// The process dies, with or without the power, and perhaps again while it starts.
    fn restart(&mut self) -> Result<(), String> {
        self.heal();
        self.asks.clear();
        for _ in 0..=self.random.below(3) {
            if self.random.below(2) == 0 {
                self.store.disk.lose_power();
            }
            if !self.history.is_empty() {
                self.judge(&mut self.store.disk.clone())?;
            }
            let (_, recovered) = recover(&mut self.store.disk).unwrap();
            self.store.options.seed += 1 << 40;
            let mut log = Log::resume(self.store.options.clone(), &recovered);
            for _ in 0..self.random.below(14) {
                let Some(mut ask) = log.poll(self.store.now) else { break };
                let result = self.store.disk.obey(&mut ask);
                log.handle(ask, result, self.store.now);
            }
        }
        self.store.options.file_bytes = [32 << 10, 32 << 10, 32 << 10, 20 << 10][self.random.below(4) as usize];
        self.store.restart();
        if let Some(mistake) = self.mistake {
            self.store.log.plant(mistake);
        }
        self.store.disk.settle(&mut self.store.log, self.store.now);
        self.history = vec![self.store.items.clone()];
        self.judge_power_loss()
    }

    fn heal(&mut self) {
        let disk = &mut self.store.disk;
        (disk.capacity_bytes, disk.failing_writes, disk.short_writes, disk.failing_syncs) = (u64::MAX, 0, 0, 0);
    }

    fn rest(&mut self) -> Result<(), String> {
        self.heal();
        self.store.log.hold_files(false);
        self.end_turn();
        while !self.asks.is_empty() {
            self.move_ask();
        }
        (0..500).for_each(|_| self.store.pass(1000));
        let log = &self.store.log;
        let is_open = log.has_room(self.store.now) || matches!(log.trouble(), Some(Trouble::Bound { .. }));
        let rests = is_open && log.is_settled() && log.deadline().is_none() && !log.status().is_cleaning_all;
        if !rests && !log.trouble().is_some_and(Trouble::is_final) {
            return Err(format!("rests: {:?}, {:?}", log.status(), log.trouble()));
        }
        self.judge_power_loss()
    }
}

#[test]
#[ignore = "slow"]
fn the_laws_of_a_log_hold_for_every_seed() {
    for seed in seeds::sample(160) {
        let outcome = std::panic::catch_unwind(|| run(seed, None)).unwrap_or_else(|_| Err("a panic".into()));
        assert_eq!(outcome, Ok(()), "SIMULATION_SEED={seed}");
    }
}

#[test]
fn each_mistake_of_a_log_breaks_its_law() {
    let mistakes = [
        (Mistake::DurableAtWritten, "durable"),
        (Mistake::SyncRepeated, "durable"),
        (Mistake::NoSalt, "opens"),
        (Mistake::ReuseBeforeHead, "opens"),
        (Mistake::OldTailCounts, "whole-turns"),
        (Mistake::FolderNotSynced, "opens"),
    ];
    for (mistake, law) in mistakes {
        println!("{mistake:?}");
        let seed =
            seeds::first_that_breaks(law, 0, |seed| run(seed, Some(mistake)).is_err_and(|broken| broken.starts_with(law)));
        assert_eq!(run(seed, None), Ok(()));
    }
}
