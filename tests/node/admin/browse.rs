//! Keys by pattern and database, and values of every type, on a standalone node and through any node of a ring.
//!
//! Lives here: `/api/v1/scan`, and collections in `/api/v1/key`. Not here: strings and this node's own keys (`items`).

use std::collections::BTreeSet;

use serde_json::{Value, json};
use support::node::Node;

use crate::admin::api::{expect_as_described, json};
use crate::admin::asking::get;
use crate::admin::others::Pair;
use crate::admin::start;

const DATABASES: [&str; 4] = ["--database", "2=together", "--databases", "4"];

/// Each element's texts, joined by spaces.
fn elements(item: &Value) -> Vec<String> {
    let texts = |element: &Value| {
        element.as_array().unwrap().iter().map(|text| text["text"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
    };
    item["elements"].as_array().unwrap().iter().map(texts).collect()
}

/// Symptom: a hash gave `SERVER_ERROR WRONGTYPE`. Cause: every key was read by `mg`. Cure: collections are read by Redis's commands.
fn check_types(server: &Node, admins: &[u16]) {
    let long: String = (0..500).map(|number| format!(" {number}")).collect();
    let commands = format!(
        "SELECT 2\r\nHSET hash f v\r\nRPUSH list{long}\r\nSADD set m\r\nZADD zset 2 b 1.5 a\r\nXADD stream 1-1 f v g w\r\n\
         SET string x\r\nEXPIRE hash 1000\r\nSADD many{long}\r\nSADD odd {} ",
        "\u{4e2d}".repeat(100)
    );
    let replies = "+OK\r\n:1\r\n:500\r\n:1\r\n:2\r\n$3\r\n1-1\r\n+OK\r\n:1\r\n:500\r\n:2\r\n";
    server.connect().ask([commands.as_bytes(), b"\xff\r\n"].concat(), replies);
    for &admin in admins {
        let document = json(&get(admin, "/api/v1/openapi.json"));
        let item = |key: &str| {
            let item = json(&get(admin, &format!("/api/v1/key?key={key}&database=2")));
            expect_as_described(&document, "/api/v1/key", &item);
            item
        };
        for (kind, wanted) in
            [("hash", &["f v"][..]), ("set", &["m"]), ("zset", &["a 1.5", "b 2"]), ("stream", &["1-1 f v g w"])]
        {
            let item = item(kind);
            assert_eq!((&item["type"], &item["length"]), (&json!(kind), &json!(wanted.len())));
            assert_eq!(elements(&item), wanted);
            assert_eq!(item["ttl_s"].as_u64().is_some_and(|ttl_s| (1..=1000).contains(&ttl_s)), kind == "hash");
        }
        assert_eq!(elements(&item("list")), (0..20).map(|number| number.to_string()).collect::<Vec<_>>());
        assert!(item("many")["length"] == 500 && (1..=20).contains(&elements(&item("many")).len()));
        assert_eq!(BTreeSet::from_iter(elements(&item("odd"))), ["/w==".into(), "\u{4e2d}".repeat(85)].into());
        assert_eq!((&item("string")["type"], &item("string")["value"]), (&json!("string"), &json!("x")));
        assert_eq!(get(admin, "/api/v1/key?key=hash&database=1").status, 404);

        let page = json(&get(admin, "/api/v1/scan?database=2&pattern=*s*"));
        expect_as_described(&document, "/api/v1/scan", &page);
        let rows = page["keys"].as_array().unwrap();
        assert!(
            rows.len() == 6 && rows.iter().all(|row| row["key"] == row["type"] && row["memory_bytes"].as_u64() > Some(0)),
            "{page}"
        );
    }
}

#[test]
fn every_type_is_shown() {
    let (server, admin) = start(&[&["--cores", "2", "--admin_keys"], &DATABASES[..]].concat());
    check_types(&server, &[admin]);
    let keys = json(&get(admin, "/api/v1/keys"));
    assert!(keys["keys"].as_array().unwrap().iter().any(|row| row["key"] == "hash" && row["database"] == 2), "{keys}");
    let pair = Pair::start(&DATABASES);
    check_types(&pair.servers[0], &pair.admins);
}

#[test]
fn pages_are_bounded_and_have_every_match_of_the_ring_once() {
    let pair = Pair::start(&[]);
    let writes = |name: &str, count| (0..count).map(|key| format!("SET {name}:{key} x\r\n")).collect::<String>();
    let commands = format!("SELECT 1\r\n{}{}SELECT 0\r\n{}", writes("user", 300), writes("rare", 3), writes("user", 5));
    pair.servers[0].connect().ask(commands, "+OK\r\n".repeat(310));
    for (query, count) in [("database=1&pattern=user:*", 300), ("database=1&pattern=r%3fre*", 3), ("", 5), ("database=3", 0)] {
        let (mut found, mut cursor) = (Vec::new(), Some("0".to_string()));
        while let Some(from) = cursor {
            let page = json(&get(pair.admins[1], &format!("/api/v1/scan?{query}&limit=20&cursor={from}")));
            let keys = page["keys"].as_array().unwrap();
            assert!(keys.len() <= 60, "{}", keys.len());
            found.extend(keys.iter().map(|row| row["key"].to_string()));
            cursor = page["cursor"].as_str().map(String::from);
        }
        assert_eq!((found.len(), BTreeSet::from_iter(&found).len()), (count, count), "{query}");
    }
}

#[test]
fn a_search_needs_the_right_and_valid_parameters() {
    let (_closed, admin) = start(&["--cores", "1"]);
    assert_eq!(get(admin, "/api/v1/scan").status, 403);
    let (_open, admin) = start(&["--cores", "1", "--admin_keys", "--database", "2=ordered"]);
    let long = format!("pattern={}", "x".repeat(2049));
    for query in
        ["limit=0", "limit=201", "cursor=x", "cursor=-1", "pattern=%zz", "database=16", "database=x", "database=2", &long]
    {
        assert_eq!(get(admin, &format!("/api/v1/scan?{query}")).status, 400, "{query}");
    }
    for query in ["cursor=18446744073709551615", "cursor=34359738367", "pattern=%5b", "pattern=", "database=15&limit=200"] {
        assert_eq!(get(admin, &format!("/api/v1/scan?{query}")).status, 200, "{query}");
    }
    for path in ["key?key=k&database=16", "where?key=k&database=256", "key?key=k&database=2"] {
        assert_eq!(get(admin, &format!("/api/v1/{path}")).status, 400, "{path}");
    }
}
