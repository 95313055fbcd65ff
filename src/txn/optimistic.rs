//! Executes a command on copies of several keys of a ring, with optimistic concurrency control.
//!
//! ```text
//!   read each key --> run the command on the copies --> read again: all unchanged? --yes--> write one key at a time
//!                                                            |no
//!                                                            +--> start again
//! ```
//!
//! The two reads together prove that the copies show one instant. Each write takes the path of any single-key command: through
//! its coordinator to all replicas, with a hint for an unreachable node. It applies only if the key is unchanged. If the keys
//! cannot be locked (`txn`), another client may write between two of the writes. That client's write stays, and the command
//! reports that it was executed in part. Keys that shrink or are deleted are written last, so a partial execution may duplicate
//! an element but loses none.
//!
//! Lives here: the steps, and the meaning of replies. Not here: the transport of requests (`node::redis::txn::ring`), the
//! commands that the other node executes (`types::transfer`).

use std::collections::{BTreeMap, HashMap, VecDeque};

use crate::call::images::{Form, Image, Images, Saved, Value};
use crate::call::{Kind, Registry};
use crate::command::Call;
use crate::key::KeyName;
use crate::resp::Element;
use crate::resp::errors::{ErrorCode, ErrorKind};
use crate::types::transfer;

/// Why keys could not be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// Another client has written one of the keys meanwhile, and nothing was done.
    Changed,
    /// Another client has written a key or a node has failed, and some keys were already written.
    Half,
    /// A node became unreachable, and may have written something.
    Unknown,
    /// A node does not reply, and nothing was done.
    Away,
    /// A node has no memory for the first write, and nothing was done.
    Full,
}

/// A request on one key, for the key's coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The key.
    pub key: KeyName,
    command: &'static str,
    more: Vec<Vec<u8>>,
}

impl Question {
    /// A request that reads the key's whole value and its version.
    pub(crate) fn take(key: &KeyName) -> Self {
        Self { key: key.clone(), command: TAKE, more: Vec::new() }
    }

    /// As `take`, but only the size of a value that is longer than `bytes_max`.
    pub(super) fn peek(key: &KeyName, bytes_max: usize) -> Self {
        Self { key: key.clone(), command: PEEK, more: vec![bytes_max.to_string().into_bytes()] }
    }

    /// A request that writes a copy back if its key still has this version.
    pub(crate) fn write(key: KeyName, version: u64, image: Image) -> Self {
        let before = version.to_le_bytes().to_vec();
        match image.value {
            Some(value) => {
                let (head, packed) = transfer::write(&value);
                Self { key, command: "pass|keep", more: vec![before, head, packed] }
            }
            None => Self { key, command: "pass|drop", more: vec![before] },
        }
    }

    /// Encodes the request as a command and its framed arguments.
    pub fn call(&self, registry: &Registry) -> (Call, Vec<u8>) {
        let mut words = Vec::new();
        let names = self.command.split('|').map(str::as_bytes);
        for word in names.chain([&*self.key.name]).chain(self.more.iter().map(Vec::as_slice)) {
            words.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            words.extend_from_slice(word);
            words.extend_from_slice(b"\r\n");
        }
        let number = registry.find(self.command).unwrap_or(u16::MAX - 1);
        (Call { number, writes: ![TAKE, PEEK].contains(&self.command), database: self.key.database, ..Call::default() }, words)
    }
}

/// The keys of a command in progress.
#[derive(Default)]
pub struct Several {
    /// The keys, each with the version of its copy; 0 for an absent key.
    keys: BTreeMap<KeyName, u64>,
    /// The sizes of the collections among the copies, before the command.
    sizes: BTreeMap<KeyName, usize>,
    /// The pending writes.
    changes: VecDeque<(KeyName, Image)>,
    has_written: bool,
    /// An injected fault, for tests that must catch it. It has no effect without the feature `planted_faults`.
    pub mistake: Option<Mistake>,
}

/// Faults that a test injects to verify that a check catches them. The node never sets one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The second read is skipped.
    LooksOnce,
    /// A write that is rejected because its key has changed counts as done.
    RefusalIgnored,
    /// The last key is written first.
    Descends,
}

impl Several {
    /// Starts a command on these keys.
    pub fn new(keys: impl IntoIterator<Item = KeyName>) -> Self {
        Self { keys: keys.into_iter().map(|key| (key, 0)).collect(), ..Self::default() }
    }

    /// Returns the requests that read all keys: for the first read, and for the second unless `is_sure`. Replies must keep this
    /// order.
    pub fn look(&self) -> Vec<Question> {
        self.keys.keys().map(Question::take).collect()
    }

    /// Turns the replies of the first read into copies of the keys, by database. The command runs on these copies.
    ///
    /// # Errors
    /// [`Trouble::Away`].
    pub fn take(&mut self, answers: &[Vec<u8>]) -> Result<HashMap<u8, Images>, Trouble> {
        let mut images: HashMap<u8, Images> = HashMap::new();
        for ((key, version, value), answer) in self.read(answers)?.into_iter().zip(answers) {
            if answer == transfer::UNKNOWN {
                let saved = Saved { is_unknown: true, ..Saved::default() };
                images.entry(key.database).or_default().saved.insert(key.name.clone(), saved);
            }
            self.sizes.extend(
                value.as_ref().filter(|value| value.kind != Kind::STRING).map(|value| (key.clone(), packed_bytes(value))),
            );
            images.entry(key.database).or_default().bring(&key.name, value);
            self.keys.insert(key, version);
        }
        Ok(images)
    }

    /// The version that a key had at the first read.
    pub(super) fn version_of(&self, key: &KeyName) -> Option<u64> {
        self.keys.get(key).copied()
    }

    /// Queues the copies that the command has changed, for writing.
    pub fn give(&mut self, images: &mut HashMap<u8, Images>) {
        for key in self.keys.keys() {
            let image = images.get_mut(&key.database).and_then(|images| images.take_out(&key.name)).unwrap_or_default();
            if image.is_changed {
                self.changes.push_back((key.clone(), image));
            }
        }
        self.changes.make_contiguous().sort_by_key(|(key, image)| {
            let size = image.value.as_ref().map(packed_bytes);
            (size.is_none(), size < self.sizes.get(key).copied())
        });
        if self.has(Mistake::Descends) {
            self.changes.make_contiguous().reverse();
        }
    }

    /// Whether the second read can be skipped: the read of a single key is atomic, and its write checks the version itself.
    pub fn is_sure(&self) -> bool {
        self.keys.len() < 2 || self.has(Mistake::LooksOnce)
    }

    /// Checks that the second read has found the same versions.
    ///
    /// # Errors
    /// [`Trouble::Changed`] or [`Trouble::Away`].
    pub fn compare(&self, answers: &[Vec<u8>]) -> Result<(), Trouble> {
        let is_same = self.read(answers)?.iter().all(|(key, version, _)| self.keys.get(key) == Some(version));
        if is_same { Ok(()) } else { Err(Trouble::Changed) }
    }

    /// Returns the next write, or `None` when all keys are written.
    pub fn next_write(&mut self) -> Option<Question> {
        let (key, image) = self.changes.pop_front()?;
        let version = self.keys.get(&key).copied().unwrap_or(0);
        Some(Question::write(key, version, image))
    }

    /// Checks the reply to a write. After an error, the caller must write no further key.
    ///
    /// # Errors
    /// Any `Trouble`.
    pub fn written(&mut self, answer: &[u8]) -> Result<(), Trouble> {
        let had_written = std::mem::replace(&mut self.has_written, true);
        let code = ErrorCode::of_reply(answer);
        match answer {
            b":1\r\n" => Ok(()),
            b":0\r\n" if self.has(Mistake::RefusalIgnored) => Ok(()),
            _ if had_written || code.is_not_copied => Err(Trouble::Half),
            b":0\r\n" => Err(Trouble::Changed),
            _ if code.kind == ErrorKind::ClusterDown => Err(Trouble::Away),
            _ if code.kind == ErrorKind::OutOfMemory => Err(Trouble::Full),
            _ => Err(Trouble::Unknown),
        }
    }

    fn has(&self, mistake: Mistake) -> bool {
        cfg!(feature = "planted_faults") && self.mistake == Some(mistake)
    }

    /// Parses the replies into keys with their versions and values.
    fn read(&self, answers: &[Vec<u8>]) -> Result<Vec<Taken>, Trouble> {
        let nothing: &[u8] = &[];
        let answers = answers.iter().map(Vec::as_slice).chain(std::iter::repeat(nothing));
        self.keys.keys().zip(answers).map(|(key, answer)| read_one(key, answer).ok_or(Trouble::Away)).collect()
    }
}

/// A key with its version and value.
type Taken = (KeyName, u64, Option<Value>);

fn packed_bytes(value: &Value) -> usize {
    match &value.form {
        Form::Packed(bytes) => bytes.len(),
        Form::Large(large) => large.packed_bytes(),
    }
}

fn read_one(key: &KeyName, answer: &[u8]) -> Option<Taken> {
    match Element::first(answer)? {
        Element::NullBulk | Element::Null => Some((key.clone(), 0, None)),
        Element::Bulk(bytes) => {
            let (value, version) = transfer::read(bytes)?;
            Some((key.clone(), version, Some(value)))
        }
        _ => None,
    }
}

/// The internal command that reads a key's whole value and its version.
const TAKE: &str = "pass|take";
const PEEK: &str = "pass|peek";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::batch::Runner;
    use crate::call::{Keys, Kind, New, Put, Random};
    use crate::time::Timestamp;

    /// A mock ring that has all keys, and replies at once.
    struct Nodes(Images);

    impl Nodes {
        fn ask(&mut self, questions: &[Question]) -> Vec<Vec<u8>> {
            let registry = crate::types::built_in();
            let mut runner = Runner { registry, now: Timestamp::default(), random: &mut Random(1), events: None };
            let mut answer = |question: &Question| {
                let ((call, words), mut answer) = (question.call(registry), Vec::new());
                runner.run(call, &words, &mut self.0, &mut answer).unwrap();
                answer
            };
            questions.iter().map(&mut answer).collect()
        }

        fn write(&mut self, key: &str, value: &str) {
            let put = Put { kind: Kind::STRING, value: New::Packed(value.as_bytes()), deadline: None, client_flags: 0 };
            self.0.put(key.as_bytes(), put).unwrap();
        }

        /// Writes both keys as one command. Another client writes the key in `between` before the step with that number.
        fn run(&mut self, between: Option<(usize, &str)>) -> Result<(), Trouble> {
            let mut step = 0;
            let mut ask = |nodes: &mut Self, questions: &[Question]| {
                if let Some((_, key)) = between.filter(|(number, _)| *number == step) {
                    nodes.write(key, "theirs");
                }
                step += 1;
                nodes.ask(questions)
            };
            let mut several = Several::new(["a", "b"].map(|name| KeyName { database: 0, name: name.as_bytes().into() }));
            let mut images = several.take(&ask(self, &several.look()))?;
            let mut copies = Self(images.remove(&0).unwrap());
            ["a", "b"].into_iter().for_each(|key| copies.write(key, "ours"));
            several.give(&mut HashMap::from([(0, copies.0)]));
            several.compare(&ask(self, &several.look()))?;
            while let Some(write) = several.next_write() {
                several.written(&ask(self, &[write])[0])?;
            }
            Ok(())
        }
    }

    #[test]
    fn who_comes_between_is_found_whenever_he_comes() {
        let told = |between| {
            let mut nodes = Nodes(Images::default());
            ["a", "b"].into_iter().for_each(|key| nodes.write(key, "old"));
            let ran = nodes.run(between);
            let mut value = |key: &str| String::from_utf8(nodes.0.get(key.as_bytes()).unwrap().value.packed().into()).unwrap();
            (ran, value("a"), value("b"))
        };
        let values = |a: &str, b: &str| (a.to_string(), b.to_string());
        let expected = [
            (None, Ok(()), values("ours", "ours")),
            (Some((0, "b")), Ok(()), values("ours", "ours")),
            (Some((1, "b")), Err(Trouble::Changed), values("old", "theirs")),
            (Some((2, "a")), Err(Trouble::Changed), values("theirs", "old")),
            (Some((2, "b")), Err(Trouble::Half), values("ours", "theirs")),
            (Some((3, "a")), Ok(()), values("theirs", "ours")),
            (Some((3, "b")), Err(Trouble::Half), values("ours", "theirs")),
        ];
        for (between, ran, (a, b)) in expected {
            assert_eq!(told(between), (ran, a, b), "{between:?}");
        }
    }

    #[test]
    fn the_bytes_of_an_unknown_key_stay_as_released() {
        let mut several = Several::new(["a", "b"].map(|name| KeyName { database: 0, name: name.as_bytes().into() }));
        let images = several.take(&[b"$-2\r\n".to_vec(), b"$-1\r\n".to_vec()]).unwrap();
        assert_eq!([b"a", b"b"].map(|name| images[&0].is_unknown(name)), [true, false]);
    }

    #[test]
    fn answers_that_are_none_are_trouble() {
        let mut several = Several::new([KeyName { database: 0, name: b"a"[..].into() }]);
        for answer in [&b""[..], b"-ERR", b"$", b"$5\r\nab", b":1\r\n"] {
            assert_eq!(several.take(&[answer.to_vec()]).err(), Some(Trouble::Away));
        }
        assert_eq!(several.take(&[]).err(), Some(Trouble::Away));
        assert_eq!(several.written(b"-CLUSTERDOWN none"), Err(Trouble::Away));
        assert_eq!(several.written(b"-CLUSTERDOWN none"), Err(Trouble::Half));
    }
}
