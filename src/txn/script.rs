//! Locks and accesses the keys of a script that spans several coordinators. The script runs on the client's node, and sends each
//! command to the coordinator of its key.
//!
//! ```text
//!   closed   lock KEYS, ascending -----+
//!   open     take the ring-wide lock --+--> GET a: lock a --> LPUSH b x: lock b --> SET a 1: renew a --> release all
//! ```
//!
//! A key stays locked from its first command until the script ends, so no client sees an intermediate state, and no collection is
//! copied. Each command carries the version that the previous one left. If another client has written the key meanwhile, the
//! script ends.
//!
//! A *closed* script accesses only its `KEYS`. An *open* script may access any key, locks keys in any order, and cannot roll
//! back. So a ring runs only one open script at a time, and any other holder that waits long for it releases its locks and
//! retries (`cluster::txn::locks`).
//!
//! Lives here: the locks of one script. Not here: a script on one routing hash (`cluster::txn::same_tag`), the interpreter
//! (`crate::script`).

use std::collections::{BTreeMap, HashMap};

use super::list_moves::framed;
use super::lock_request::{ANY_VERSION, Claim, Intent, KEPT_MS, Request};
use super::replies::{self, Reply};
use super::strategies::{self, is_not_copied};
use super::{AGAIN, Failure, Job, Nodes, Outcome, attempt, plan};
use crate::call::batch::{self, Batch};
use crate::call::images::{Image, Images};
use crate::call::scripts::Reach;
use crate::call::{Protocol, Registry};
use crate::command::Call;
use crate::key::{KeyName, TOGETHER};
use crate::resp::errors::LOST_REPLY;
use crate::txn::optimistic::{Question, Several, Trouble};

/// One attempt at a script. It must end with [`Session::finish`].
pub struct Session<'a, N> {
    /// The ring.
    pub nodes: &'a mut N,
    registry: &'a Registry,
    token: u64,
    /// The keys that may be locked, each with its current version.
    held: BTreeMap<KeyName, u64>,
    /// When the oldest lock was taken, or all locks were last renewed.
    renewed_ms: Option<u64>,
    has_written: bool,
    /// The failure that ends the script. No further command is sent after it.
    failure: Option<Failure>,
}

impl<'a, N: Nodes> Session<'a, N> {
    /// Creates a session without locks.
    pub fn new(nodes: &'a mut N, registry: &'a Registry) -> Self {
        let token = nodes.begin_attempt();
        Self { nodes, registry, token, held: BTreeMap::new(), renewed_ms: None, has_written: false, failure: None }
    }

    /// Whether the script must end, because a lock or a node is lost.
    pub fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Takes the ring-wide lock: waits until no other open script runs in the ring.
    pub async fn take_turn(&mut self) {
        self.keep_all([KeyName { database: 0, name: TURN.into() }]).await;
    }

    /// Locks all keys of a closed script, which must be in ascending order.
    pub async fn hold_in_order(&mut self, keys: impl ExactSizeIterator<Item = &KeyName>) {
        let intent = Intent { needs_value: true, ..Intent::default() };
        let claim = Claim::Hold { life_ms: intent.within(attempt::life_ms(keys.len())), room_bytes: 0 };
        for key in keys {
            if self.has_failed() {
                return;
            }
            self.held.insert(key.clone(), ANY_VERSION);
            let reply = self.nodes.ask(vec![Request::claiming(key, self.token, claim, Batch::default())]).await.concat();
            self.note(key, false, &reply);
            self.require(&reply);
        }
    }

    /// Locks the watched keys. Returns whether one of them was written since `WATCH`.
    pub(crate) async fn has_broken(&mut self, watched: &[(KeyName, u64)]) -> bool {
        self.keep_all(watched.iter().map(|(key, _)| key.clone())).await;
        !self.has_failed() && watched.iter().any(|(key, version)| self.held.get(key) != Some(version))
    }

    /// Sends commands that may access any key with the routing hash of `key` to its coordinator. Returns their replies, or `None`
    /// if the coordinator cannot execute them now.
    ///
    /// # Errors
    /// An error reply for the client, or a `Trouble` that tells whether the commands were executed.
    pub async fn as_open_group(&mut self, key: &KeyName, commands: &Batch) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let request = Request::claiming(key, self.token, Claim::OpenGroup, commands.clone());
        let writes = request.call.writes;
        let answers = match Reply::read(&self.nodes.ask(vec![request]).await.concat()) {
            Err(AGAIN) => return Ok(None),
            Err(Failure::Refused(line)) if replies::is_too_long(&line) => return Ok(None),
            reply => reply.map(|reply| Some(reply.answers)),
        };
        self.has_written |= writes;
        answers
    }

    /// As `as_open_group`. Returns the job's whole reply.
    pub(crate) async fn reply_of_open_group(&mut self, key: &KeyName, job: Job<'_>) -> Result<Option<Vec<u8>>, Failure> {
        let head = |count: usize| job.transaction.map_or_else(Vec::new, |_| format!("*{count}\r\n").into_bytes());
        Ok(self.as_open_group(key, job.batch).await?.map(|answers| [head(answers.len()), answers.concat()].concat()))
    }

    /// Executes one command, and returns its reply. Returns `None` if the command has no keys.
    pub async fn execute(&mut self, call: Call, words: &[&[u8]]) -> Option<Vec<u8>> {
        let batch = framed(call, words);
        let (call, bytes) = batch::calls(&batch.bytes).next()?;
        let keys = plan::keys_of(self.registry, call, bytes);
        let first = keys.first()?;
        if keys.iter().all(|key| key == first) {
            return self.keep(vec![(first.clone(), batch)]).await.pop().map(|reply| only_answer(&reply));
        }
        if self.registry.spec(call.number).is_some_and(|spec| COUNTING.contains(&spec.name)) {
            return Some(self.count(call, words[0], keys).await);
        }
        Some(match super::execute(self, Job::new(self.registry, &batch, None)).await {
            Ok(Outcome::Answered(answer) | Outcome::Waits(_, answer)) | Err(Failure::Refused(answer)) => answer,
            Err(failure) => {
                self.failure.get_or_insert(failure);
                LOST_REPLY.to_vec()
            }
        })
    }

    /// Executes `DEL a b` as `DEL a` and `DEL b` and adds the results, so that neither value is sent.
    async fn count(&mut self, call: Call, name: &[u8], keys: Vec<KeyName>) -> Vec<u8> {
        let mut commands: BTreeMap<KeyName, Batch> = BTreeMap::new();
        for key in keys {
            let command = framed(call, &[name, &key.name]);
            commands.entry(key).or_default().bytes.extend(command.bytes);
        }
        let mut sum = 0;
        for reply in self.keep(commands.into_iter().collect()).await {
            let Ok(Reply { answers, .. }) = Reply::read(&reply) else { return only_answer(&reply) };
            sum += answers.iter().filter(|answer| *answer == b":1\r\n").count();
        }
        format!(":{sum}\r\n").into_bytes()
    }

    /// Fetches copies of keys, by database, for a command that reads keys which it does not name.
    pub(crate) async fn copy(&mut self, keys: &[KeyName]) -> HashMap<u8, Images> {
        let mut several = Several::new(keys.iter().cloned());
        let looks = several.look().into_iter().map(|look| (look.key.clone(), strategies::batch_of(&look, self.registry)));
        let values: Vec<Vec<u8>> = self.keep(looks.collect()).await.iter().map(|reply| only_answer(reply)).collect();
        strategies::take(&mut several, self.registry, &values).unwrap_or_else(|failure| {
            self.failure.get_or_insert(failure);
            HashMap::new()
        })
    }

    /// Writes back a copy that has changed.
    pub(crate) async fn store(&mut self, key: KeyName, image: Image) {
        let write = Question::write(key.clone(), self.held.get(&key).copied().unwrap_or(0), image);
        let reply = self.keep(vec![(key, strategies::batch_of(&write, self.registry))]).await.concat();
        match only_answer(&reply) {
            answer if answer == b":1\r\n" => {}
            answer if replies::is_error(&answer) => _ = self.failure.get_or_insert(Failure::Refused(answer)),
            _ => _ = self.failure.get_or_insert(AGAIN),
        }
    }

    /// Releases all locks.
    ///
    /// # Errors
    /// The script's reply is invalid. After [`Trouble::Changed`] nothing was written, and another attempt may succeed.
    pub async fn finish(self) -> Result<(), Failure> {
        let release = |(key, &version)| Request::claiming(key, self.token, Claim::FinishIf { version }, Batch::default());
        let replies = self.nodes.ask(self.held.iter().map(release).collect()).await;
        let is_kept = |(version, reply): (&u64, &Vec<u8>)| *version == ANY_VERSION || Reply::read(reply).is_ok();
        match (self.failure, self.has_written) {
            (None, _) if self.held.values().zip(&replies).all(is_kept) => Ok(()),
            (None, true) => {
                self.nodes.note_overtaken();
                Ok(())
            }
            (None, false) => Err(AGAIN),
            (Some(_), true) => Err(Trouble::Half.into()),
            (Some(failure), false) => Err(failure),
        }
    }

    async fn keep_all(&mut self, keys: impl IntoIterator<Item = KeyName>) {
        for reply in self.keep(keys.into_iter().map(|key| (key, Batch::default())).collect()).await {
            self.require(&reply);
        }
    }

    /// Executes commands on keys in parallel, and keeps the keys locked. A written key may be named only once. Returns the
    /// coordinators' replies.
    async fn keep(&mut self, commands: Vec<(KeyName, Batch)>) -> Vec<Vec<u8>> {
        let now_ms = self.nodes.elapsed_ms();
        if self.renewed_ms.is_some_and(|renewed_ms| now_ms > renewed_ms + KEPT_MS / 3) {
            self.renewed_ms = None;
            self.send(self.held.keys().map(|key| (key.clone(), Batch::default())).collect()).await;
        }
        self.send(commands).await
    }

    async fn send(&mut self, commands: Vec<(KeyName, Batch)>) -> Vec<Vec<u8>> {
        if self.has_failed() {
            return vec![LOST_REPLY.to_vec(); commands.len()];
        }
        let request = |(key, commands): (KeyName, Batch)| {
            let version = *self.held.entry(key.clone()).or_insert(ANY_VERSION);
            Request::claiming(&key, self.token, Claim::Keep { version }, commands)
        };
        let requests: Vec<Request> = commands.into_iter().map(request).collect();
        let sent: Vec<(KeyName, bool)> = requests.iter().map(|request| (request.key.clone(), request.call.writes)).collect();
        let replies = self.nodes.ask(requests).await;
        sent.iter().zip(&replies).for_each(|((key, writes), reply)| self.note(key, *writes, reply));
        replies
    }

    /// Updates a key's version, or the session's failure, from a reply.
    fn note(&mut self, key: &KeyName, writes: bool, reply: &[u8]) {
        self.renewed_ms.get_or_insert(self.nodes.elapsed_ms());
        if let (Some(version), _) = replies::split_version(reply) {
            self.held.insert(key.clone(), version);
            self.has_written |= writes;
            return;
        }
        match Reply::read(reply) {
            Err(failure) if is_not_copied(&failure) => (self.has_written, self.failure) = (true, Some(failure)),
            // The error concerns only this command.
            Err(Failure::Refused(_)) => {}
            Err(failure @ Failure::Trouble(Trouble::Unknown)) if writes => self.failure = Some(failure),
            Err(AGAIN) => _ = self.failure.get_or_insert(AGAIN),
            Ok(_) | Err(Failure::Trouble(_)) => _ = self.failure.get_or_insert(Trouble::Away.into()),
        }
    }

    /// Ends the script if the reply rejects a lock.
    fn require(&mut self, reply: &[u8]) {
        if let Err(failure) = Reply::read(reply) {
            self.failure.get_or_insert(failure);
        }
    }
}

/// Lets a multi-key command within the script take its usual steps, none of which releases a lock.
impl<N: Nodes> Nodes for Session<'_, N> {
    async fn ask(&mut self, requests: Vec<Request>) -> Vec<Vec<u8>> {
        let answer_here = |request: &Request| match (Claim::from_words(&request.words), self.held.get(&request.key)) {
            (Some((_, Claim::Group | Claim::HeldGroup)), _) => Some(LOST_REPLY.to_vec()),
            (_, Some(&version)) if request.value.is_empty() && version != ANY_VERSION => {
                Some(format!(":{version}\r\n*0\r\n").into_bytes())
            }
            _ => None,
        };
        let known: Vec<Option<Vec<u8>>> = requests.iter().map(answer_here).collect();
        let unknown = requests.into_iter().zip(&known).filter(|(_, reply)| reply.is_none());
        let commands = unknown.map(|(request, _)| (request.key, Batch { bytes: request.value })).collect();
        let mut replies = self.keep(commands).await.into_iter();
        known.into_iter().map(|reply| reply.or_else(|| replies.next()).unwrap_or_default()).collect()
    }

    fn run(&mut self, images: &mut HashMap<u8, Images>, batch: &Batch, transaction: Option<Protocol>) -> Outcome {
        self.nodes.run(images, batch, transaction)
    }

    fn begin_attempt(&mut self) -> u64 {
        self.nodes.begin_attempt()
    }

    fn elapsed_ms(&self) -> u64 {
        self.nodes.elapsed_ms()
    }
}

/// Sends a job with scripts to the one coordinator of all keys that they can reach. Returns the reply, or `None` if there is no such
/// coordinator, or it cannot execute the job now.
pub(crate) async fn as_whole(nodes: &mut impl Nodes, job: Job<'_>, reach: Reach) -> Result<Option<Vec<u8>>, Failure> {
    match (reach, together_key(job)) {
        (Reach::Closed, _) => {
            Ok(super::as_group(nodes, job).await?.map(|(Outcome::Answered(answer) | Outcome::Waits(_, answer))| answer))
        }
        (Reach::Open, Some(key)) if job.watched.is_empty() => {
            Session::new(nodes, job.registry).reply_of_open_group(&key, job).await
        }
        _ => Ok(None),
    }
}

/// A key that routes a job to its coordinator, if all its commands use one `together` database.
pub(crate) fn together_key(job: Job<'_>) -> Option<KeyName> {
    let mut databases = batch::calls(&job.batch.bytes).map(|(call, _)| call.database);
    let database = databases.next().filter(|&first| first >= TOGETHER && databases.all(|other| other == first))?;
    let named = plan::flows(job.registry, &job.batch.bytes).into_keys().find(|key| key.database == database);
    Some(named.unwrap_or_else(|| KeyName { database, name: b"-"[..].into() }))
}

/// The reply to the only command of a request, or the error that replaced it.
fn only_answer(reply: &[u8]) -> Vec<u8> {
    let (_, answers) = replies::split_version(reply);
    answers.strip_prefix(b"*1\r\n").unwrap_or(answers).to_vec()
}

/// The key of the ring-wide lock of open scripts. It is never written. Nodes of all releases must agree on it.
const TURN: &[u8] = b"pbcache:scripts";
/// Commands whose reply is the sum of their replies for each key.
const COUNTING: [&str; 4] = ["del", "unlink", "exists", "touch"];
