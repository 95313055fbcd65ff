//! The invariants of every type: a test kit for built-in types and for those that other programs add.
//!
//! ```text
//!   random commands --+--> keys as the commands leave them          --> answer --+
//!                     +--> keys packed anew before every command    --> answer --+-- the same, always
//!
//!   packed forms --a few bytes changed--> refused, or good for any command
//!   large forms  --> as long as they say, and as much memory as they say
//! ```
//!
//! The first law holds a type to it that its forms mean the same, and that its packed form has all of a value: it is what other nodes, files and
//! small values have. The second one is needed because packed forms come from disks and peers.
//!
//! Lives here: the laws. Not here: which commands a type has, nor a server (`tests/redis` compares with Redis).

use crate::call::images::{Form, Images, Value};
use crate::call::{Answer, Done, Fault, Keys, Kind, Large, Protocol, Random, Registry, Work};
use crate::time::Timestamp;

/// The words of a command.
pub type Words = Vec<Vec<u8>>;

/// Keys with the commands that work on them, as one client would find them.
pub struct Bench<'r> {
    /// The keys.
    pub keys: Images,
    registry: &'r Registry,
    random: Random,
}

impl<'r> Bench<'r> {
    /// Without any keys.
    pub fn new(registry: &'r Registry) -> Self {
        Self { keys: Images::default(), registry, random: Random(1) }
    }

    /// Executes a command, and gives its answer in RESP3.
    ///
    /// # Errors
    /// Those of the command.
    ///
    /// # Panics
    /// Where there is no such command.
    pub fn run(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, Fault> {
        let name = String::from_utf8_lossy(words[0]).to_ascii_lowercase();
        let subcommand = words.get(1).map(|word| format!("{name}|{}", String::from_utf8_lossy(word).to_ascii_lowercase()));
        let number = subcommand.and_then(|name| self.registry.find(&name)).or_else(|| self.registry.find(&name));
        let spec = number.and_then(|number| self.registry.spec(number));
        let spec = spec.unwrap_or_else(|| panic!("there is no command '{name}'"));
        let (count, arity) = (words.len(), usize::from(spec.arity.unsigned_abs()));
        if count < arity || (spec.arity > 0 && count > arity) {
            return Err(Fault::Arity);
        }
        let mut output = Vec::new();
        let mut work = Work {
            keys: &mut self.keys,
            answer: Answer::new(&mut output, Protocol::Resp3),
            now: Timestamp { unix_ms: 1_700_000_000_000 },
            random: &mut self.random,
            events: None,
            registry: self.registry,
        };
        match (spec.run)(&mut work, words)? {
            Done::Answered => {}
            Done::Wait { .. } => output.extend_from_slice(b"(waits)"),
        }
        Ok(output)
    }

    /// The same with words that have no spaces, and an answer to be read: line ends are spaces.
    ///
    /// # Errors
    /// Those of the command.
    pub fn ask(&mut self, line: &str) -> Result<String, Fault> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let answer = self.run(&words)?;
        Ok(String::from_utf8_lossy(&answer).trim_end().replace("\r\n", " "))
    }

    /// Takes large forms back into packed ones, as if all keys had come from another node. Every type must know its own bytes.
    fn pack(&mut self) {
        let pack = |value: &Value| Value { form: Form::Packed(packed(&value.form)), ..*value };
        let values: Vec<_> =
            self.keys.iter().filter_map(|(key, image)| Some((key.to_vec(), pack(image.value.as_ref()?)))).collect();
        for (key, value) in values {
            let Form::Packed(bytes) = &value.form else { continue };
            assert!(is_right(self.registry, value.kind, bytes), "a type refuses what it has packed: {bytes:02x?}");
            self.keys.bring(&key, Some(value));
        }
    }
}

fn packed(form: &Form) -> Vec<u8> {
    match form {
        Form::Packed(bytes) => bytes.clone(),
        Form::Large(large) => {
            let mut packed = Vec::new();
            large.pack(&mut |piece| packed.extend_from_slice(piece));
            assert_eq!(packed.len(), large.packed_bytes(), "a large form is not as long as it says");
            packed
        }
    }
}

fn is_right(registry: &Registry, kind: Kind, bytes: &[u8]) -> bool {
    registry.type_of(kind).is_some_and(|row| (row.check)(bytes))
}

/// The cases that the checks have covered: a test should assert them, or it may test nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Met {
    /// Commands that were answered, and not refused.
    pub answered: usize,
    /// Large forms, one for each command behind which there was one.
    pub large: usize,
    /// Changed packed forms that were taken for values.
    pub taken: usize,
}

/// All laws, on so many commands. `command` gives the words of the next one; few keys and few elements let them meet. Commands whose answers
/// have an order that means nothing are to be left out.
///
/// # Panics
/// Where a law is broken.
pub fn check(registry: &Registry, seed: u64, commands: usize, mut command: impl FnMut(&mut Random) -> Words) -> Met {
    let (mut random, mut met) = (Random(seed), Met::default());
    let (mut plain, mut anew) = (Bench::new(registry), Bench::new(registry));
    for number in 0..commands {
        let words = command(&mut random);
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        anew.pack();
        // Commands must draw the same random numbers in both.
        (plain.random, anew.random) = (random, random);
        let answers = [plain.run(&words), anew.run(&words)];
        let text = || words.iter().map(|word| String::from_utf8_lossy(word)).collect::<Vec<_>>().join(" ");
        assert_eq!(answers[0], answers[1], "the forms differ at command {number} of seed {seed}: {}", text());
        met.answered += usize::from(answers[0].is_ok());
        met.large += plain.keys.iter().filter(|(_, image)| is_large(image.value.as_ref())).count().min(1);
        if number % 16 == 0 {
            met.taken += change(&plain, &mut random, &mut command);
        }
    }
    met
}

fn is_large(value: Option<&Value>) -> bool {
    matches!(value, Some(Value { form: Form::Large(_), .. }))
}

/// Changes some bytes of every packed form, and gives what is still taken for a value to some commands. How many were.
fn change(from: &Bench<'_>, random: &mut Random, command: &mut impl FnMut(&mut Random) -> Words) -> usize {
    let mut bench = Bench::new(from.registry);
    let mut taken = 0;
    for (key, image) in from.keys.iter() {
        let Some(value) = &image.value else { continue };
        let mut bytes = packed(&value.form);
        for _ in 0..=random.below(3) {
            match random.below(8) {
                0 => bytes.truncate(random.below(bytes.len() + 1)),
                1 => bytes.push(random.number() as u8),
                _ if bytes.is_empty() => {}
                _ => {
                    // Near the start more often: there are the lengths.
                    let end = 1 + random.below(bytes.len());
                    let at = random.below(end);
                    bytes[at] = random.number() as u8;
                }
            }
        }
        if is_right(from.registry, value.kind, &bytes) {
            bench.keys.bring(key, Some(Value { form: Form::Packed(bytes), ..*value }));
            taken += 1;
        }
    }
    for _ in 0..8 {
        let words = command(random);
        _ = bench.run(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        bench.pack();
    }
    taken
}

/// Whether a large form takes as much memory as it says: at least what comes back when it is dropped, and at most a quarter and 1 KiB more,
/// for allocators round up. `allocated_bytes` tells what this thread has allocated and not given back.
///
/// # Panics
/// Where it does not.
pub fn check_footprint(large: Box<dyn Large>, allocated_bytes: fn() -> usize) {
    let (told, before) = (large.footprint_bytes(), allocated_bytes());
    drop(large);
    let freed = before - allocated_bytes();
    assert!((freed..=freed + freed / 4 + 1024).contains(&told), "a large form says {told} bytes, and has taken {freed}");
}

/// Takes the large forms out of a bench, for [`check_footprint`].
pub fn large_forms(bench: &mut Bench<'_>) -> Vec<Box<dyn Large>> {
    let keys: Vec<Vec<u8>> = bench.keys.iter().map(|(key, _)| key.to_vec()).collect();
    keys.iter().filter_map(|key| bench.keys.take(key)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Words {
        line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
    }

    #[test]
    fn strings_keep_the_laws() {
        let met = check(crate::types::built_in(), 1, 2000, |random| {
            let (key, number) = (random.below(4), random.below(2));
            words(&match random.below(8) {
                0 => format!("set {key} {number}"),
                1 => format!("append {key} {number}"),
                2 => format!("get {key}"),
                3 => format!("strlen {key}"),
                4 => format!("incr {key}"),
                5 => format!("pfadd {key} {number}"),
                6 => format!("pfcount {key}"),
                _ => format!("setbit {key} {number} {number}"),
            })
        });
        assert!(met.answered > 1000 && met.taken > 100 && met.large == 0, "{met:?}");
    }

    #[test]
    #[ignore = "slow"]
    fn collections_keep_the_laws() {
        let many = |random: &mut Random, width: usize| {
            let start = random.below(900);
            let element =
                |number: usize| if width == 2 { format!(" {number} field-{number}") } else { format!(" member-{number}") };
            (start..start + 1 + random.below(40)).map(element).collect::<String>()
        };
        type Write = fn(usize, usize) -> String;
        let types: [(&str, Write); 4] = [
            ("hset h 2", |way, number| {
                let names = ["hget h ", "hexists h ", "hdel h ", "hstrlen h ", "hincrby h 7 "];
                format!("{}{number}", names[way % names.len()])
            }),
            ("rpush l 1", |way, number| {
                let names = ["lindex l ", "lrange l -9 ", "lpop l 2", "lpos l member-", "lrem l 1 member-", "rpoplpush l l"];
                let name = names[way % names.len()];
                if name.ends_with(['l', '2']) { name.into() } else { format!("{name}{number}") }
            }),
            ("sadd s 1", |way, number| {
                let names = ["sismember s member-", "srem s member-", "smismember s 7 member-", "smove s t member-"];
                format!("{}{number}", names[way % names.len()])
            }),
            ("zadd z 2", |way, number| {
                let names =
                    ["zscore z field-", "zrank z field-", "zrem z field-", "zrange z 0 ", "zcount z 5 ", "zincrby z 1 field-"];
                format!("{}{number}", names[way % names.len()])
            }),
        ];
        for (fill, other) in types {
            let (fill, width) = fill.rsplit_once(' ').unwrap();
            let met = check(crate::types::built_in(), 2, 300, |random| match random.below(4) {
                0 => words(&format!("{fill}{}", many(random, width.parse().unwrap()))),
                _ => words(&other(random.below(60), random.below(900))),
            });
            assert!(met.answered > 200 && met.large > 100 && met.taken > 2, "{fill}: {met:?}");
        }
    }
}
