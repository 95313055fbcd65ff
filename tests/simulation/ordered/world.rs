//! Keyspaces with their links, disks, clocks and tables, one millisecond after the other.
//!
//! Lives here: a node's turn, starts, crashes and changes of the table. Not here: when they happen (`scenes`), what must hold (`laws`).

use pbcache::ordered::{Job, Keyspace, Node, Options, Places, Status, TICK_MS};
use pbcache::placement::{Member, NodeId};
use pbcache::time::{Monotonic, Timestamp};
use pbcache::types;
use support::random::Random;

use super::Plan;
use super::clients::Clients;
use super::disk::Disk;
use super::laws::Watch;
use super::links::{Event, Links};

pub const HOSTS_MAX: usize = 7;
pub const NEVER: u64 = u64::MAX;
pub const START: Timestamp = Timestamp { unix_ms: 1_800_000_000_000 };

pub struct World {
    pub plan: Plan,
    pub random: Random,
    /// In milliseconds.
    pub now: u64,
    pub hosts: Vec<Host>,
    pub links: Links,
    pub clients: Clients,
    pub watch: Watch,
    /// By the newest table.
    pub places: Places,
    /// A sentence for each broken law, which begins with its name.
    pub broken: Vec<String>,
    /// One in so many turns on a link is damaged; 0: none. Nodes then promise nothing but not to panic.
    pub damage_one_in: u64,
    /// Links that have ended at a damaged message.
    pub unreadable_count: usize,
}

pub struct Host {
    pub member: Member,
    pub node: Node,
    pub standing: Standing,
    /// `None` while no process runs.
    pub keyspace: Option<Keyspace>,
    pub disk: Disk,
    /// 0: the next start takes a new one.
    pub voter: u64,
    /// How far its clock is ahead.
    pub offset_ms: u64,
    pub paused_until: u64,
    /// When it starts again.
    pub start_at: u64,
    /// Since `hand_over`: it stops when that is done, or at this time.
    pub stop_at: u64,
    pub is_halted: bool,
    pub places: Places,
    /// When it gets the newest table.
    pub table_at: u64,
    tick_at: u64,
    /// The jobs of its other threads, each with the time at which it ends.
    jobs: Vec<(u64, Job)>,
    /// By sender, the bytes of a message that is not whole.
    inputs: [Vec<u8>; HOSTS_MAX],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Outside,
    Member,
    Leaving,
}

impl World {
    pub fn new(plan: Plan) -> Self {
        let mut random = super::random_of(!plan.seed);
        let hosts = (0..HOSTS_MAX).map(|index| Host::new(index, &plan, &mut random)).collect();
        let (clients, (links, watch, places, broken, damage_one_in, unreadable_count)) =
            (Clients::new(&plan), Default::default());
        let mut world =
            Self { plan, random, now: 1, hosts, links, clients, watch, places, broken, damage_one_in, unreadable_count };
        world.change_table(0, Standing::Member);
        world
    }

    pub fn run(&mut self, ms: u64) {
        (0..ms).for_each(|_| self.step());
    }

    /// Whether it has come true in time. It is checked once a tick.
    pub fn run_until(&mut self, ms_max: u64, mut is_true: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.now + ms_max;
        while !is_true(self) {
            if self.now >= end {
                return false;
            }
            self.run(TICK_MS.min(end - self.now));
        }
        true
    }

    fn step(&mut self) {
        self.now += 1;
        for index in 0..HOSTS_MAX {
            let (now, host) = (self.now, &self.hosts[index]);
            if host.keyspace.is_none() {
                if host.start_at <= now {
                    self.start(index);
                }
            } else if host.paused_until <= now
                && (host.tick_at <= now
                    || self.clients.is_due(index, now)
                    || host.disk.has_news(now)
                    || host.keyspace.as_ref().is_some_and(Keyspace::has_work)
                    || self.links.has_news(index, now))
            {
                self.turn(index);
            }
        }
    }

    fn turn(&mut self, index: usize) {
        let Some(mut keyspace) = self.hosts[index].keyspace.take() else { return };
        let (now, reads_first) = (self.now, self.random.one_in(2));
        keyspace.set_time(START.plus_ms(now + self.hosts[index].offset_ms), Monotonic::from_ms(now));
        if reads_first {
            self.receive(index, &mut keyspace);
        }
        self.clients.ask(index, &mut keyspace, now, &mut self.random);
        let host = &mut self.hosts[index];
        while let Some(number) = host.disk.sync(now) {
            keyspace.handle_saved(number);
        }
        for (_, job) in host.jobs.extract_if(.., |(at, _)| *at <= now) {
            let fails = self.random.one_in(20);
            keyspace.handle_finished(if fails { job.failure() } else { job.run(&|engine| engine.serve(types::built_in())) });
        }
        if host.table_at <= now {
            (host.places, host.table_at) = (self.places.clone(), NEVER);
            keyspace.set_places(host.places.clone());
        }
        let has_tick = host.tick_at <= now;
        if has_tick {
            host.tick_at = now + TICK_MS;
            keyspace.tick();
        }
        if !reads_first {
            self.receive(index, &mut keyspace);
        }
        keyspace.flush();
        if has_tick && self.plan.has_disks && self.random.one_in(16) {
            keyspace.save_anew(self.random.below(self.plan.groups.into()) as u8);
        }
        self.send(index, &mut keyspace);
        self.hosts[index].keyspace = Some(keyspace);
        if has_tick {
            self.review(index);
        }
    }

    fn receive(&mut self, target: usize, keyspace: &mut Keyspace) {
        for source in 0..HOSTS_MAX {
            while let Some(event) = self.links.receive(source, target, self.now) {
                let (node, input) = (self.hosts[source].node, &mut self.hosts[target].inputs[source]);
                let Event::Bytes(mut bytes) = event else {
                    input.clear();
                    keyspace.handle_link(node, matches!(event, Event::Up(_)));
                    continue;
                };
                if self.damage_one_in > 0 && self.random.one_in(self.damage_one_in) {
                    super::formats::damage(&mut bytes, &mut self.random);
                }
                input.extend_from_slice(&bytes);
                match keyspace.handle_bytes(node, input) {
                    Ok(length) => drop(input.drain(..length)),
                    Err(error) => {
                        assert!(self.damage_one_in > 0, "a node cannot read the message of another: {error:?}");
                        self.unreadable_count += 1;
                        self.links.sever(source, target, (self.now, 0), &mut self.random);
                    }
                }
            }
        }
    }

    fn send(&mut self, source: usize, keyspace: &mut Keyspace) {
        for (node, bytes) in keyspace.outputs() {
            let at = self.now + self.random.below(self.plan.latency_ms + 1);
            self.links.send(source, self.index_of(node), std::mem::take(bytes), at);
        }
        if let Some(save) = keyspace.poll_save() {
            self.hosts[source].disk.write(save, self.now + self.random.below(2 * self.plan.latency_ms + 1));
        }
        while let Some(job) = keyspace.poll_job() {
            self.hosts[source].jobs.push((self.now + self.random.below(60), job));
        }
        keyspace.answers().drain(|client, answer| {
            self.clients.hear(client, if self.damage_one_in > 0 { b"" } else { answer }, self.now, &mut self.broken);
        });
    }

    /// Behind each tick.
    fn review(&mut self, index: usize) {
        for other in (0..HOSTS_MAX).filter(|other| *other != index && self.hosts[*other].keyspace.is_some()) {
            self.links.connect(index, other, self.now);
        }
        let host = &mut self.hosts[index];
        let Some(keyspace) = host.keyspace.as_mut().filter(|_| self.damage_one_in == 0) else { return };
        let status = keyspace.status();
        self.watch.check(index, keyspace, &status, self.random.one_in(6), &mut self.broken);
        let is_empty = !host.is_halted && host.table_at == NEVER && status.groups.iter().all(|group| group.copy.is_none());
        if host.standing == Standing::Leaving && is_empty {
            self.crash(index, NEVER);
            self.change_table(index, Standing::Outside);
        } else if host.stop_at <= self.now || (host.stop_at < NEVER && keyspace.has_handed_over()) {
            let down_ms = self.random.below(1500);
            self.crash(index, down_ms);
        }
    }

    fn start(&mut self, index: usize) {
        let (host, plan) = (&mut self.hosts[index], &self.plan);
        if host.voter == 0 || !(plan.has_disks || plan.reuses_voters) {
            host.voter = self.random.next() | 1;
        }
        let options = Options {
            has_disk: plan.has_disks,
            memory_bytes: 16 << 20,
            groups_count: plan.groups,
            log_bytes_min: plan.log_bytes_min,
            mistake: plan.mistake,
            ..Options::new(host.node, (host.voter, self.random.next()), |engine| engine.serve(types::built_in()))
        };
        let time = START.plus_ms(self.now + host.offset_ms);
        let restored = host.disk.read().expect("a node reads its own saves");
        let mut keyspace = Keyspace::new(options, restored, time, Monotonic::from_ms(self.now)).unwrap();
        keyspace.set_places(host.places.clone());
        // A step takes a sync, so the ballast and slow disks get larger ones: the laws' timeouts assume a disk's usual bytes a second.
        let scale = if plan.has_ballast { 512 } else { 1 + plan.latency_ms as usize / 2 };
        plan.step_bytes.into_iter().for_each(|bytes| keyspace.work_in_steps((bytes * scale).min(32 << 10)));
        host.jobs.clear();
        (host.keyspace, host.tick_at, host.start_at) = (Some(keyspace), self.now, NEVER);
        self.links.forget(index);
        self.clients.set_open(index, true);
    }

    /// Ends a process. The others notice that at once.
    pub fn crash(&mut self, index: usize, down_ms: u64) {
        self.fall_silent(index, down_ms, 0);
    }

    /// Ends a process whose links seem alive for a while.
    pub fn fall_silent(&mut self, index: usize, down_ms: u64, silent_ms: u64) {
        let host = &mut self.hosts[index];
        (host.keyspace, host.is_halted, host.paused_until) = (None, false, 0);
        (host.start_at, host.stop_at) = (self.now.saturating_add(down_ms), NEVER);
        host.disk.lose_tail(&mut self.random);
        self.clients.abandon(index);
        for other in (0..HOSTS_MAX).filter(|other| *other != index) {
            self.links.sever(index, other, (self.now + silent_ms, 0), &mut self.random);
        }
    }

    /// A host without a process loses its disk.
    pub fn wipe(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        (host.disk, host.voter) = (Disk::default(), if self.plan.reuses_voters { host.voter } else { 0 });
    }

    pub fn halt(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.keyspace.iter_mut().for_each(Keyspace::halt);
        host.disk.lose_tail(&mut self.random);
        host.is_halted = host.keyspace.is_some();
    }

    /// As SIGTERM.
    pub fn stop(&mut self, index: usize) {
        if let Some(keyspace) = &mut self.hosts[index].keyspace {
            keyspace.hand_over();
            self.hosts[index].stop_at = self.now + 2000;
            self.clients.set_open(index, false);
        }
    }

    /// Each node gets the new table at a time of its own.
    pub fn change_table(&mut self, index: usize, standing: Standing) {
        self.hosts[index].standing = standing;
        let [members, leaving] = [Standing::Member, Standing::Leaving].map(|standing| {
            self.with_standing(standing).iter().map(|index| self.hosts[*index].member.clone()).collect::<Vec<_>>()
        });
        self.places = Places::new(&members, &leaving, self.plan.copies);
        for host in &mut self.hosts {
            let spread_ms = self.random.pick(&[50, 50, 300, 1500]);
            host.table_at = host.table_at.min(self.now + self.random.below(spread_ms));
        }
        let host = &mut self.hosts[index];
        match standing {
            Standing::Member if host.keyspace.is_none() => (host.start_at, host.places) = (self.now, Places::default()),
            Standing::Outside => host.start_at = NEVER,
            _ => {}
        }
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.links.heal(self.now);
        for index in 0..HOSTS_MAX {
            if self.hosts[index].is_halted || self.hosts[index].stop_at < NEVER {
                self.crash(index, 0);
            }
            let host = &mut self.hosts[index];
            (host.paused_until, host.disk.stalled_until) = (0, 0);
            if host.keyspace.is_none() && host.standing != Standing::Outside {
                host.start_at = self.now;
            }
        }
        self.clients.readers = 0;
        self.run(1);
    }

    pub fn with_standing(&self, standing: Standing) -> Vec<usize> {
        (0..HOSTS_MAX).filter(|index| self.hosts[*index].standing == standing).collect()
    }

    /// The hosts that have a process.
    pub fn running(&self) -> Vec<usize> {
        (0..HOSTS_MAX).filter(|index| self.hosts[*index].keyspace.is_some()).collect()
    }

    /// Empty for a host without a process.
    pub fn status(&self, index: usize) -> Status {
        self.hosts[index].keyspace.as_ref().map(Keyspace::status).unwrap_or_default()
    }

    /// The leader of a group, as a host sees it.
    pub fn leader_at(&self, index: usize, group: u8) -> Option<usize> {
        Some(self.index_of(self.status(index).groups.get(usize::from(group))?.leader?))
    }

    pub fn leader(&self, group: u8) -> Option<usize> {
        (0..HOSTS_MAX).find(|index| self.leader_at(*index, group) == Some(*index))
    }

    pub fn index_of(&self, node: Node) -> usize {
        self.hosts.iter().position(|host| host.node == node).unwrap()
    }
}

impl Host {
    fn new(index: usize, plan: &Plan, random: &mut Random) -> Self {
        let (id, is_member) = (NodeId::new(&format!("node{index}-{}", plan.seed)).unwrap(), index < plan.nodes);
        Self {
            node: Node::of(&id),
            member: Member { id, weight: 1, zone: String::new() },
            standing: if is_member { Standing::Member } else { Standing::Outside },
            keyspace: None,
            disk: Disk::default(),
            voter: 0,
            offset_ms: random.below(plan.skew_ms + 1) * (plan.seed % 2),
            paused_until: 0,
            start_at: if is_member { random.below(200) } else { NEVER },
            stop_at: NEVER,
            is_halted: false,
            places: Places::default(),
            table_at: NEVER,
            tick_at: 0,
            jobs: Vec::new(),
            inputs: Default::default(),
        }
    }
}
