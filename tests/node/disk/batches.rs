//! Commands that add many elements to a long collection: the log takes only those, and gives them back.

use support::redis::{Redis, until};

use super::folder::Site;

/// Symptom: 60 MB in commands of 500 KB wrote 5 GB. Cause: after more than 256 KB of changes, the whole collection was logged.
#[test]
fn a_collection_that_is_filled_in_batches_is_logged_about_once() {
    const BATCHES_COUNT: usize = 24;
    const BATCH_ELEMENTS_COUNT: usize = 500;
    let (site, padding) = (Site::new(), "v".repeat(1000));
    let options = "-m 256 --collection_memory 50 --durability always --database 1=ordered";
    let writes: [(&[&str], &str, &str); 5] = [
        (&["RPUSH", "list"], "", "LLEN list"),
        (&["SADD", "set"], "", "SCARD set"),
        (&["ZADD", "ranking"], "1", "ZCARD ranking"),
        (&["HSETEX", "hash", "EX", "9999", "FIELDS", "250"], "", "HLEN hash"),
        (&["RPUSH", "ordered"], "", "LLEN ordered"),
    ];
    let select = |client: &mut Redis, count: &str| {
        until(|| client.ask(&format!("SELECT {}; EXISTS x", u8::from(count.ends_with("ordered")))) == "OK; 0");
    };
    let run = site.start(options);
    let (mut client, mut counts) = (Redis::connect(&run.server.address().to_string()), Vec::new());
    let written_bytes = || {
        let figures = std::fs::read_to_string(format!("/proc/{}/io", run.server.pid())).unwrap();
        figures.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse::<usize>().unwrap()
    };
    for (front, score, count) in writes {
        select(&mut client, count);
        let before = written_bytes();
        for batch in 0..BATCHES_COUNT {
            let elements: Vec<_> = (0..BATCH_ELEMENTS_COUNT).map(|number| format!("{batch}:{number}:{padding}")).collect();
            let words = elements.iter().flat_map(|element| [score, element]).filter(|word| !word.is_empty());
            assert!(client.call(&front.iter().copied().chain(words).collect::<Vec<_>>()).parse::<usize>().is_ok(), "{count}");
        }
        // New log files are filled with zeros first. Whole copies would take 12 times the data.
        let times = (written_bytes() - before) / (BATCHES_COUNT * BATCH_ELEMENTS_COUNT * padding.len());
        assert!(times < 8, "{count}: {times} times the data");
        counts.push(client.ask(count));
    }
    assert_eq!(counts, ["12000", "12000", "12000", "6000", "12000"]);
    drop(run);
    let run = site.start(options);
    let mut client = Redis::connect(&run.server.address().to_string());
    for ((_, _, count), before) in writes.into_iter().zip(counts) {
        select(&mut client, count);
        assert_eq!(client.ask(count), before);
    }
    assert_eq!(client.ask("LINDEX ordered 6001"), format!("12:1:{padding}"));
}
