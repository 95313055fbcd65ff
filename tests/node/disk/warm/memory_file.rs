//! `-e FILE`. The law: after a graceful stop every item that fits is back, exactly; after anything else, none is stale or wrong.
//!
//! Lives here: stops, starts and bad files. Not here: restarts under load (`takeover`).

use std::path::Path;

use libc::{SIGTERM, SIGUSR1};
use support::node::Node;
use support::ports::free_port;
use support::wait::until;

use super::{Site, check_types, fill, fill_types, found, redis, settle, stop};
use crate::process::output_of;

fn cold_reason(server: &Node) -> String {
    server.connect().stat("storage", "cold_start")
}

fn items_count(server: &Node) -> usize {
    server.connect().stat("", "curr_items").parse().unwrap()
}

fn cas(server: &Node, request: &str) -> u64 {
    let mut client = server.connect();
    client.send(request);
    client.line().strip_prefix("HD c").unwrap().parse().unwrap()
}

#[test]
#[ignore = "slow"]
fn every_item_comes_back_with_other_cores_memory_and_io() {
    for site in [Site::new(), Site::below(Path::new("/dev/shm"))] {
        let mut server = site.start("-e memory");
        fill(&server, 200, 100);
        fill(&server, 12, 700_000);
        fill_types(&server);
        let first = cas(&server, "ms first 1 c\r\nv\r\n");
        for (signal, options) in [
            (SIGUSR1, ""),
            (SIGTERM, "-t 3 -m 128"),
            (SIGUSR1, "-t 1 --io epoll"),
            (SIGTERM, "-t 4 --database 2=together,keep"),
        ] {
            stop(server, signal);
            server = site.start(&format!("-e memory {options}"));
            assert_eq!((found(&server, 200, 100).len(), found(&server, 12, 700_000).len()), (200, 12), "{options}");
            check_types(&server);
            assert_eq!(cas(&server, "mg first c\r\n"), first);
            assert!(cas(&server, "ms next 1 c\r\nv\r\n") > first);
            assert!(site.folder.join("memory").metadata().unwrap().len() < 100, "the file keeps its space");
        }
    }
}

/// Every release must load this file of two cores. Its stripes are stored without their last zeros.
#[test]
fn a_file_of_format_1_is_loaded() {
    let (site, mut bytes) = (Site::new(), Vec::new());
    for stripe in [
        &include_bytes!("../../../data/formats/memory_file/1/stripe-0")[..],
        include_bytes!("../../../data/formats/memory_file/1/stripe-1"),
        include_bytes!("../../../data/formats/memory_file/1/stripe-2"),
    ] {
        bytes.extend(stripe);
        bytes.resize(bytes.len().next_multiple_of(1 << 20), 0);
    }
    std::fs::write(site.folder.join("memory"), bytes).unwrap();
    let server = site.start("-e memory");
    assert_eq!(found(&server, 10, 10).len(), 10);
    assert_eq!(redis(&server, "SELECT 2, LRANGE list 0 -1"), "a b");
}

#[test]
fn after_a_crash_the_cache_is_empty() {
    let site = Site::new();
    let server = site.start("-e memory");
    fill(&server, 10, 10);
    stop(server, SIGUSR1);
    assert_eq!(items_count(&site.start("-e memory")), 10);
    let server = site.start("-e memory");
    assert_eq!(items_count(&server), 0);
    assert!(cold_reason(&server).contains("gracefully"));
}

#[test]
fn flushed_items_stay_away_and_a_deleted_file_is_made_again() {
    let site = Site::new();
    let server = site.start("-e memory");
    fill(&server, 20, 10);
    server.connect().ask("flush_all\r\n", "OK\r\n");
    fill(&server, 2, 10);
    std::fs::remove_file(site.folder.join("memory")).unwrap();
    stop(server, SIGTERM);
    assert_eq!(found(&site.start("-e memory -t 3"), 20, 10), [0, 1]);
}

#[test]
#[ignore = "slow"]
fn a_smaller_node_keeps_what_fits_or_leaves_the_file_whole() {
    let site = Site::below(Path::new("/dev/shm"));
    let server = site.start("-e memory");
    fill(&server, 800, 30_000);
    fill(&server, 1, 900_000);
    stop(server, SIGUSR1);
    site.refuses("-e memory -m 16 --database 0=keep", "--memory_size");
    site.refuses("-e memory -m 16 -M", "--memory_size");
    site.refuses("-e memory --unix_socket no/such", "unix socket");
    let server = site.start("-e memory");
    assert_eq!(found(&server, 800, 30_000).len(), 800);
    stop(server, SIGUSR1);
    let kept = found(&site.start("-e memory -m 16 -I 512k"), 800, 30_000);
    assert!(kept.len() > 200 && kept.contains(&799), "{kept:?}");
}

#[test]
fn a_file_that_cannot_be_used_is_refused_and_left_alone() {
    let site = Site::new();
    for (bytes, reason) in
        [(&b"a letter"[..], "no memory file of pbcache"), (b"pbcache memory\n\0\x63\0", "newer pbcache (format 99)")]
    {
        std::fs::write(site.folder.join("other"), bytes).unwrap();
        site.refuses("-e other", reason);
        assert_eq!(std::fs::read(site.folder.join("other")).unwrap(), bytes);
    }
    site.refuses("-e no/such", "cannot be opened");
    site.refuses("-e .", "cannot be opened");
    let _server = site.start("-e memory");
    site.refuses(&format!("-e memory --port {}", free_port()), "in use by another node");
}

#[test]
#[ignore = "slow"]
fn a_damaged_file_loses_items_and_gives_no_wrong_one() {
    let site = Site::new();
    let server = site.start("-e memory");
    fill(&server, 100, 30_000);
    stop(server, SIGUSR1);
    let whole = std::fs::read(site.folder.join("memory")).unwrap();
    for offset in [20, 40, (1 << 20) + 50_000, (2 << 20) + 700_000] {
        let mut flipped = whole.clone();
        flipped[offset] ^= 4;
        for bytes in [&flipped, &whole[..offset]] {
            std::fs::write(site.folder.join("memory"), bytes).unwrap();
            let server = site.start("-e memory");
            assert!(found(&server, 100, 30_000).len() < 100, "at {offset}");
            assert!(server.connect().stat("storage", "damaged_bytes") != "0" || cold_reason(&server).contains("damaged"));
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_node_of_a_ring_has_its_items_and_learns_what_it_missed() {
    let sites = [Site::new(), Site::new()];
    let start = |site: &Site| {
        let join = if site.port == sites[0].port { String::new() } else { format!("--join 127.0.0.1:{}", sites[0].port) };
        site.start(&format!("-e memory --data_dir data --redundancy 2 {join}"))
    };
    let [first, second] = sites.each_ref().map(start);
    settle([&first, &second]);
    fill(&first, 50, 100);
    until(|| items_count(&second) == 50);
    stop(second, SIGUSR1);
    redis(&first, "DEL 100:0, SET missed v");
    stop(first, SIGUSR1);

    let nodes = sites.each_ref().map(start);
    settle(nodes.each_ref());
    for node in &nodes {
        assert_ne!(node.connect().stat("storage", "recovered_items"), "0");
        until(|| found(node, 50, 100) == Vec::from_iter(1..50) && redis(node, "GET missed") == "v");
    }

    // The items of a lone node would bring back keys that the ring has deleted.
    let lone = Site::new();
    let server = lone.start("-e memory");
    redis(&server, "SET stranger v");
    stop(server, SIGUSR1);
    assert!(cold_reason(&start(&lone)).contains("ring"));
}

#[test]
fn a_start_that_fails_late_puts_the_items_back() {
    let site = Site::new();
    let server = site.start("-e memory");
    fill(&server, 100, 30_000);
    stop(server, SIGUSR1);
    let written = || site.folder.join("memory").metadata().unwrap().modified().unwrap();
    let before = written();
    let mut command = site.command("-e memory");
    command.env("PBCACHE_LATE_FAILURE", "1");
    let (code, _, errors) = output_of(command);
    assert!(code == Some(2) && errors.contains("planted failure"), "{errors}");
    assert!(written() > before, "the start has failed before its load");
    assert_eq!(found(&site.start("-e memory"), 100, 30_000).len(), 100);
}
