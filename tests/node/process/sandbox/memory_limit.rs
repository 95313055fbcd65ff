//! `--memory_size` against the memory limit of a container.

use support::node::{Node, command};
use support::ports::free_port;

use super::namespace::inside;
use crate::options::manifests::log_of;

#[test]
#[ignore = "needs root"]
fn a_share_is_of_the_containers_limit_or_else_of_the_machine() {
    inside("share", |namespace| {
        namespace.raise_loopback();
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap();
        let machine_mb = meminfo.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10;
        for (limit_bytes, share, wanted_mb) in [(400 << 20, "75%", 300), (1 << 62, "10%", machine_mb / 10)] {
            namespace.show_limits(1.0, limit_bytes);
            let server = Node::start(&["--memory_size", share]);
            assert_eq!(server.connect().stat("settings", "maxbytes"), (wanted_mb << 20).to_string());
        }
    });
}

/// Symptom: `-m 4g` in a container of 256 MiB started without a word, and was killed when it filled. Cause: nothing compared the two.
/// Cure: the start does.
#[test]
#[ignore = "needs root"]
fn a_budget_that_cannot_fit_gets_one_warning() {
    inside("excess", |namespace| {
        namespace.raise_loopback();
        let warnings = |limit_mb: u64, options: &str| {
            namespace.show_limits(1.0, limit_mb << 20);
            let port = free_port();
            let log = log_of(command(port, &Vec::from_iter(options.split(' '))), port, |_| ());
            log.lines().filter(|line| line.contains("may kill")).map(String::from).collect::<Vec<_>>()
        };
        assert_eq!(warnings(256, "-m 236"), [""; 0]);
        for (limit_mb, options, part) in [
            (256, "-m 237", "needs 20 MB beside it, but the container's memory limit is 256 MB"),
            (256, "-m 4g", "give --memory_size 192 or less, or raise the limit"),
            (64, "-m 100%", "give --memory_size 44 or less"),
            (256, "-m 64 --database 2=ordered", "raise the limit, or lower --ordered_memory"),
            (1 << 40, "-m 100%", "the machine's memory is"),
        ] {
            let found = warnings(limit_mb, options);
            assert!(found.len() == 1 && found[0].contains(part), "{options}: {found:?}");
        }
    });
}
