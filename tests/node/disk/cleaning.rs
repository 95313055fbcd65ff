//! The cleaning of a busy log on several cores.

use std::time::Instant;

use support::random::Random;
use support::redis::Redis;

use super::folder::Site;

const OPTIONS: &str = "--cores 4 -m 64 --durability everysec";
const KEYS_COUNT: usize = 44_000;

/// Writes these keys in pipelines, each with the number of its round.
fn write(client: &mut Redis, keys: &[usize], round: usize) {
    let value = format!("{round:01000}");
    for pipeline in keys.chunks(100) {
        pipeline.iter().for_each(|key| client.send_words(&["SET", &format!("key{key}"), &value]));
        pipeline.iter().for_each(|_| assert_eq!(client.answer(), "OK"));
    }
}

/// Symptom: a full node with `everysec` synced hundreds of times a second. Cause: each cleaned file ended an epoch with a sync on
/// all cores. Cure: cleaned files are released together.
#[test]
#[ignore = "slow"]
fn cleaned_files_share_their_syncs() {
    let site = Site::new();
    let run = site.start(OPTIONS);
    let (mut client, mut random) = (run.server.redis(), Random(5));
    let mut rounds = vec![0; KEYS_COUNT];
    let mut overwrite = |round: usize| {
        let keys: Vec<_> = (0..KEYS_COUNT).filter(|_| round == 0 || random.one_in(2)).collect();
        write(&mut client, &keys, round);
        keys.into_iter().for_each(|key| rounds[key] = round);
    };
    (0..4).for_each(&mut overwrite);
    let counts = || ["syncs", "written_bytes"].map(|name| run.stat(name).parse::<u64>().unwrap());
    let (began, before) = (Instant::now(), counts());
    (4..8).for_each(&mut overwrite);
    let [syncs_count, written_bytes] = [0, 1].map(|index| counts()[index] - before[index]);
    let timed_count = 4 * (began.elapsed().as_secs() + 1);
    assert!(syncs_count < timed_count + 5 * (written_bytes >> 20), "{syncs_count} syncs for {written_bytes} bytes");
    assert_eq!(client.ask("WAITAOF 1 0 0"), "1 0");
    drop(run);
    let run = site.start(OPTIONS);
    let mut client = run.server.redis();
    for (key, round) in rounds.into_iter().enumerate().step_by(7) {
        assert_eq!(client.ask(&format!("GET key{key}")).parse(), Ok(round), "key{key}");
    }
}
