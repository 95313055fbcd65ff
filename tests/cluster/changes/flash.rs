//! Rings of real nodes with more kept data than memory.

use support::redis_server::Folder;
use support::ring::Ring;

use super::operator::obeyed;
use crate::redis::collections::{answer, ask, request};

const KEYS_COUNT: usize = 3200;
const OPTIONS: [&str; 8] = ["--cores", "2", "--redundancy", "2", "--memory_size", "16", "--database", "0=keep"];

/// The value of `--flash` that gives each node a file of its own.
fn flash_in(folder: &Folder) -> String {
    format!("{}/{{ip}}:128m", folder.path().display())
}

/// Sets or gets all keys, many at once, and checks the answers. Every other key is a hash with one long field.
fn for_all_keys(ring: &Ring, node: usize, command: &str) {
    let mut client = ring.connect(node);
    let value_of = |key: usize| format!("{key:05}").repeat(3000);
    for first in (0..KEYS_COUNT).step_by(50) {
        for key in first..first + 50 {
            let (name, value, of_hash) = (format!("k{key}"), value_of(key), format!("H{command}"));
            let mut words = if key % 2 == 0 { vec![command, &name] } else { vec![of_hash.as_str(), &name, "field"] };
            words.extend((command == "SET").then_some(value.as_str()));
            client.send(&request(&words));
        }
        for key in first..first + 50 {
            let wanted = if command == "SET" { ["OK", "1"][key % 2].into() } else { value_of(key) };
            assert!(answer(&mut client, &[command]) == [wanted], "{command} k{key}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn three_times_the_memory_outlives_a_kill_and_the_refill() {
    let folder = Folder::new();
    let flash = flash_in(&folder);
    let options = [&OPTIONS[..], &["--flash", &flash]].concat();
    let mut ring = Ring::joined_with(&options, &[&[], &[]]);
    for_all_keys(&ring, 0, "SET");
    ring.kill(0);
    for_all_keys(&ring, 1, "GET");
    ring.options_of_all(&[&options[..], &["--join", &ring.id(1)]].concat());
    ring.restart(0);
    ring.settle(&[0, 1]);
    ring.kill(1);
    for_all_keys(&ring, 0, "GET");
}

/// The deletes of records are items outside the kept database. A node that joined evicted them although it could have spilled.
#[test]
#[ignore = "slow"]
fn cold_values_and_deleted_records_follow_a_join_a_pin_and_a_leave() {
    let folder = Folder::new();
    let flash = flash_in(&folder);
    let options = [&OPTIONS[..], &["--flash", &flash]].concat();
    let mut ring = Ring::joined_with(&options, &[&[], &[]]);
    let (mut client, value) = (ring.connect(0), "v".repeat(1000));
    (0..40).for_each(|record| assert_eq!(ask(&mut client, &["SET", &format!("{{r{record}}}:k"), &value]), ["OK"]));
    for_all_keys(&ring, 0, "SET");
    (0..20).for_each(|record| assert_eq!(ask(&mut client, &["RECORD", "DEL", &format!("r{record}")]), ["OK"]));
    ring.join(0, &[]);
    ring.settle(&[0, 1, 2]);
    obeyed(&ring, 0, &["pin", "partition", "0-299", "--to", &format!("{},{}", ring.id(1), ring.id(2))]);
    ring.settle(&[0, 1, 2]);
    obeyed(&ring, 0, &["leave"]);
    ring.settle(&[1, 2]);
    assert_eq!([1, 2].map(|node| ring.connect(node).stat("", "evictions")), ["0"; 2]);
    ring.kill(1);
    for_all_keys(&ring, 2, "GET");
    let mut client = ring.connect(2);
    for record in 0..40 {
        assert_eq!(ask(&mut client, &["GET", &format!("{{r{record}}}:k")]) == [value.as_str()], record >= 20, "r{record}");
    }
}

/// Symptom: after both flash disks were replaced in turn, in a settled ring, a third of the kept items were left. Cause: a node that
/// had left out its cold items got only the writes since its stop. Cure: any loss at a start has the others send everything.
#[test]
#[ignore = "slow"]
fn a_node_that_has_lost_its_flash_file_is_refilled() {
    let folder = Folder::new();
    let (flash, data_dir) = (flash_in(&folder), format!("--data_dir={}/{{ip}}.data", folder.path().display()));
    let options = [&OPTIONS[..], &["--flash", &flash, &data_dir, "--durability=everysec"]].concat();
    let mut ring = Ring::joined_with(&options, &[&[], &[]]);
    for_all_keys(&ring, 0, "SET");
    ring.settle(&[0, 1]);
    // The watermark must pass the last write, or the usual tail would bring the items.
    std::thread::sleep(std::time::Duration::from_secs(2));
    ring.node(1).stop();
    std::fs::remove_file(folder.path().join(ring.ip(1))).unwrap();
    ring.options_of_all(&[&options[..], &["--allow_loss"]].concat());
    ring.restart(1);
    ring.settle(&[1, 0]);
    ring.kill(0);
    for_all_keys(&ring, 1, "GET");
}
