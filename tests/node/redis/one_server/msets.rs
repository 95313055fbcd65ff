//! An `MSET` that fails stores none of its keys.
//!
//! Lives here: pairs that are too long, and a full node. Not here: an `MSET` beside other clients (`one_server`).

use super::start;

/// Symptom: an MSET with a value that was too long stored its other keys. Cause: each core judged its own pairs. Cure: the client's core does.
#[test]
fn an_mset_with_a_pair_that_is_too_long_stores_nothing() {
    let (long_value, long_key) = ("v".repeat(2 << 20), "k".repeat(100_000));
    for options in ["--cores 1", "--cores 4"] {
        let server = start(options);
        let mut client = server.redis();
        for (pair, place) in
            [["c", &long_value], [&long_key, "v"]].into_iter().flat_map(|pair| [0, 1, 2].map(|place| (pair, place)))
        {
            let mut pairs = vec![["a", "1"], ["b", "2"]];
            pairs.insert(place, pair);
            client.send_words(&[&["MSET"][..], &pairs.concat()].concat());
            assert!(client.answer().starts_with("ERR"), "{options}: {place}");
            assert_eq!(client.ask("DBSIZE; MSET a 1 b 2; DEL a b"), "0; OK; 2", "{options}: {place}");
        }
    }
}

/// Symptom: on a full node, an MSET stored some keys and returned an error. Cause: as above. Cure: one admission for all cores.
#[test]
#[ignore = "slow"]
fn msets_that_fill_a_node_are_stored_whole_or_not_at_all() {
    for (options, database) in [("--cores 1 -M", 0), ("--cores 4 -M", 0), ("--cores 4 --database 1=keep", 1)] {
        let server = start(&format!("-m 16 {options}"));
        let (mut client, value) = (server.redis(), "v".repeat(1000));
        assert_eq!(client.ask(&format!("SELECT {database}")), "OK");
        let keys = |round: usize| (0..50).map(move |number| format!(" {round}:{number}"));
        let mset = |round| keys(round).fold("MSET".to_string(), |command, key| format!("{command}{key} {value}"));
        let mut stored = Vec::new();
        for first in (0..500).step_by(5) {
            let replies = client.ask(&(first..first + 5).map(mset).collect::<Vec<_>>().join("; "));
            stored.extend(
                replies.split("; ").filter(|reply| *reply == "OK" || reply.starts_with("OOM")).map(|reply| reply == "OK"),
            );
        }
        assert!(stored.len() == 500 && stored[0] && !stored[499], "{options}: {stored:?}");
        for (round, &is_stored) in stored.iter().enumerate() {
            let count = client.ask(&format!("EXISTS{}", keys(round).collect::<String>()));
            assert_eq!(count, if is_stored { "50" } else { "0" }, "{options}: round {round}");
        }
        let delete = format!("DEL{}", (0..100).flat_map(keys).collect::<String>());
        assert_eq!(client.ask(&format!("{delete}; {}", mset(500))), "5000; OK", "{options}");
    }
}
