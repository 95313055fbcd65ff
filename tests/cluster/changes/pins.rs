//! Pins in rings of real nodes: keys move to their nodes while clients work, stay there, and come back.
//!
//! Lives here: these stories, pinned databases at every door, and refusals. Not here: faults by the hundred (`simulation`).

use std::time::Duration;

use serde_json::json;
use support::ring::{self, Client, Ring, value_of};
use support::wait::until;

use super::changing::nobody_feels;
use super::operator::{obeyed, refused};
use crate::redis::collections::ask;

const PINNED: [&str; 4] = ["--cores", "2", "--database", "3=pinned,prefix=eu:"];

fn owners(client: &mut Client, key: &str) -> Vec<String> {
    let lines = client.stats(&format!("where {key}")).into_iter().filter(|(name, _)| name.starts_with("owner_"));
    lines.map(|(_, owner)| owner.split(' ').next().unwrap().into()).collect()
}

fn fill(ring: &Ring, stem: &str) -> Vec<String> {
    let (keys, mut client) = ((0..300).map(|number| format!("{stem}{number}")).collect::<Vec<_>>(), ring.connect(0));
    // Nobody stands in for a node with `--only` that stands still for a moment.
    keys.iter().for_each(|key| until(|| client.set(key) == "STORED"));
    keys
}

#[test]
#[ignore = "slow"]
fn keys_are_pinned_and_unpinned_under_load_and_pins_outlive_a_restart() {
    let root = std::env::temp_dir().join(format!("pbcache-pins-{}", std::process::id()));
    let folders = [0, 1, 2].map(|node| root.join(node.to_string()).display().to_string());
    let common = [&PINNED[..], &["--redundancy", "2", "--durability", "everysec"]].concat();
    let own = folders.each_ref().map(|folder| ["--data_dir", folder.as_str()]);
    let mut ring = Ring::joined_with(&common, &[&own[0], &own[1], &own[2]]);
    let [a, b, c] = [0, 1, 2].map(|node| ring.id(node));
    let mut keys = [fill(&ring, "eu:"), fill(&ring, "{user:7}:"), fill(&ring, "plain")].concat();
    let orders = [
        format!("pin database 3 --to {b},{c}"),
        format!("pin key {{user:7}}:cart --to {c},{a}"),
        format!("pin partition 0-4095 --to {a}"),
        "unpin partition 0-4095".into(),
    ];
    for (number, order) in orders.iter().enumerate() {
        keys.extend(nobody_feels(&mut ring, &[0, 1, 2], ["eu:load", "{user:7}", "in", "out"][number], |ring| {
            obeyed(ring, number % 3, &order.split(' ').collect::<Vec<_>>());
            ring.settle(&[0, 1, 2]);
        }));
        let mut client = ring.connect(1);
        assert_eq!((0..30).all(|key| owners(&mut client, &format!("plain{key}"))[0] == a), number == 2, "{order}");
    }
    ring.expect_all(&[1], &keys);
    let pins = ring.json(0, &["pins"]);
    assert_eq!((&pins[0]["what"], &pins[1]["what"], &pins[2]), (&json!("key user:7"), &json!("database 3"), &json!(null)));
    (0..3).for_each(|node| ring.signal(node, libc::SIGTERM));
    for (node, own) in own.iter().enumerate() {
        assert!(ring.has_ended(node, Duration::from_secs(60)));
        ring.options_of_all(&[&common[..], own].concat());
        ring.restart(node);
    }
    ring.settle(&[0, 1, 2]);
    for node in 0..3 {
        let mut client = ring.connect(node);
        assert_eq!(ring.json(node, &["status"])["pins"], pins);
        assert_eq!(owners(&mut client, "{user:7}:name"), [c.clone(), a.clone()]);
        assert!((0..30).all(|key| !owners(&mut client, &format!("eu:{key}")).contains(&a)));
    }
    ring.expect_all(&[0], &keys);
    drop(ring);
    std::fs::remove_dir_all(&root).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_database_that_is_only_for_a_zone_is_stored_nowhere_else() {
    let ring = Ring::joined_with(&PINNED, &[&["--zone", "us"], &["--zone", "us"], &["--zone", "eu"]]);
    every_door_leads_into_the_database(&ring);
    let pin = ["pin", "database", "3", "--to", "zone=eu", "--only"];
    obeyed(&ring, 0, &pin);
    ring.settle(&[0, 1, 2]);
    refused(&ring, 1, &pin, "database 3 is pinned to zone=eu only already");
    let keys = fill(&ring, "eu:key");
    ring.expect_all(&[2], &keys);
    assert!(obeyed(&ring, 1, &["status"]).contains("database 3  zone=eu only  pinned"));
    let moves = &ring.json(0, &["unpin", "database", "3", "--plan"])["moves"];
    assert!((150..250).contains(&moves["items"].as_u64().unwrap()), "two thirds of its items: {moves}");
    refused(&ring, 0, &["leave", &ring.id(2)], "would have no node");
    refused(&ring, 0, &["zone", &ring.id(2), "us"], "would have no node");
    refused(&ring, 0, &["redundancy", "2"], "1 of its 2 replicas");
    ring.kill(2);
    refused(&ring, 0, &["remove", &ring.id(2)], "its items would be lost");
    for is_removed in [false, true] {
        for mut client in [0, 1].map(|node| ring.connect(node)) {
            assert!(client.set("eu:new").starts_with("SERVER_ERROR"));
            until(|| client.set("plain") == "STORED");
        }
        if !is_removed {
            obeyed(&ring, 0, &["remove", &ring.id(2), "--force"]);
            ring.settle(&[0, 1]);
        }
    }
    assert_eq!(ring.connect(0).stat("where eu:new", "served_by"), "nobody");
    obeyed(&ring, 1, &["unpin", "database", "3"]);
    ring.settle(&[0, 1]);
    let mut client = ring.connect(0);
    assert!(client.get("eu:new").is_none() && keys.iter().all(|key| client.get(key).is_none()), "another node had them");
    assert_eq!(client.set("eu:new"), "STORED");
}

fn every_door_leads_into_the_database(ring: &Ring) {
    let (mut text, mut redis, mut http) = (ring.connect(0), ring.connect(1), ring.connect(0));
    let value = Some(value_of("eu:1"));
    assert_eq!(text.set("eu:1"), "STORED");
    assert_eq!(
        [text.get("eu:1"), text.meta_get("eu:1"), ring.connect(1).binary_get("eu:1")],
        [value.clone(), value.clone(), value]
    );
    assert_eq!(text.line("mg ZXU6MQ== b k\r\n"), "HD kZXU6MQ== b");
    assert_eq!(text.line(&format!("set eu:large 0 0 200000\r\n{}\r\n", "v".repeat(200_000))), "STORED");
    assert_eq!(text.line("ms eu:record 1 Gname\r\nx\r\n"), "HD");
    assert!(http.line("PUT /eu%3Aweb HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nw").starts_with("HTTP/1.1 20"));
    let names = ["EXISTS", "eu:1", "eu:large", "eu:record", "eu:web"];
    assert_eq!([ask(&mut redis, &names), ask(&mut redis, &["SELECT", "3"]), ask(&mut redis, &names)], [["0"], ["OK"], ["4"]]);
    assert_eq!([text.set("{eu:record}:cart"), text.line("md eu:record G\r\n")], ["STORED", "HD"]);
    assert_eq!(ask(&mut redis, &["EXISTS", "eu:record", "{eu:record}:cart", "eu:1"]), ["1"]);
    assert_eq!(ask(&mut redis, &["KEYS", "eu:w*"]), ["eu:web"]);
    assert_eq!(ask(&mut redis, &["SET", &"k".repeat(2048), "v"]), ["OK"]);
    assert_eq!(text.stat("settings", "pbcache_database"), "3=pinned,3=prefix=eu:");
}

#[test]
fn a_pin_that_cannot_be_kept_is_refused_with_a_sentence() {
    let ring = Ring::joined_with(&[&PINNED[..], &["--redundancy", "2"]].concat(), &[&[], &[]]);
    let (a, both) = (ring.id(0), format!("{},{}", ring.id(0), ring.id(1)));
    obeyed(&ring, 0, &["pin", "partition", "0-4095", "--to", &both, "--only"]);
    ring.settle(&[0, 1]);
    let cases = [
        ("pin key k --to nobody".into(), "nobody is not in the ring"),
        ("pin key k --to zone=mars".into(), "no node is in the zone"),
        (format!("pin key k --to {a},{a}"), "twice"),
        (format!("pin key k --to {a} --only"), "1 of its 2 replicas"),
        (format!("pin key k --to {a}"), "would take some of its keys away"),
        (format!("pin key eu:1 --to {a}"), "belongs to database 3"),
        (format!("pin key {} --to {a}", "k".repeat(251)), "at most 250 bytes"),
        (format!("pin partition 7 --to {a} --force"), "overlaps the pinned partition 0-4095"),
        (format!("pin partition 9-4096 --to {a}"), "no range of partitions"),
        (format!("pin database 2 --to {a}"), "--database N=pinned"),
        ("unpin key k".into(), "key k is not pinned"),
    ];
    cases.iter().for_each(|(order, why): &(String, _)| refused(&ring, 1, &order.split(' ').collect::<Vec<_>>(), why));
    assert_eq!([ring.operate(0, &["pin", "key", "k"]).1, ring.operate(0, &["leave", "--only"]).1], [2, 2]);
    assert_eq!(ring.json(0, &["pins"]).as_array().unwrap().len(), 1);
    let options = [
        ("3=pinned,prefix=us:", "differ in pinned databases or their prefixes"),
        ("11=pinned", "a number from 1 to 10"),
        ("3=prefix=eu:", "add 3=pinned"),
        ("3=pinned,together", "can be pinned as it is"),
        ("3=pinned,prefix=a,4=pinned,prefix=a", "to two databases"),
    ];
    for (database, why) in options {
        let options = ["--cores", "1", "--join", &a, "--database", database].map(String::from);
        let said = ring::start(&ring::addresses(1)[0], &options).expect_err("it starts");
        assert!(said.contains(why), "{database}: {said}");
    }
    let upstream = format!("eu:user:=http://{a}/");
    let options: Vec<String> = PINNED.into_iter().chain(["--upstream", &upstream]).map(String::from).collect();
    assert!(ring::start(&ring::addresses(1)[0], &options).expect_err("it starts").contains("serves database 0 only"));
}
