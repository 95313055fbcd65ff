//! Orders to the ring through the admin listener: guards, plans, refusals and effects.
//!
//! Lives here: `/api/v1/orders` and `/api/v1/members`. Not here: the rules of changes (`tests/cluster`), the buttons (`tests/page`).

use std::time::Duration;

use serde_json::{Value, json};

use super::{TOKEN, TokenFile, expect_as_described, json, post, start_with_token};
use crate::admin::asking::{Answer, ask, get};
use crate::admin::others::Pair;
use crate::admin::{get_until, sample, start};

#[track_caller]
fn expect_refusal(answer: &Answer, status: u16, words: &str) {
    assert!(answer.status == status && answer.body.contains(words), "{} {}", answer.status, answer.body);
}

/// Waits until the ring is settled with owners of these weights.
fn settled(port: u16, weights: &[u64]) -> Value {
    json(&get_until(port, "/api/v1/members", |answer| {
        let status = &json(answer)["status"];
        let owners = status["nodes"].as_array().into_iter().flatten().filter(|node| node["state"] == "normal");
        status["settled"] == true && owners.filter_map(|node| node["weight"].as_u64()).eq(weights.iter().copied())
    }))
}

#[test]
fn orders_and_closing_are_guarded_as_actions_are() {
    let (_server, port, _token) = start_with_token(&[]);
    let (_open, without_token) = start(&["--cores", "1"]);
    for path in ["orders/leave", "orders/remove", "orders/weight", "orders/pace", "orders/cancel", "clients/close"] {
        let with = |fields: &str| ask(port, "POST", &format!("/api/v1/{path}"), fields, "{}");
        expect_refusal(&with(""), 401, "need the token");
        expect_refusal(&with("Authorization: Bearer other\r\n"), 401, "the token is wrong");
        expect_refusal(&with(&format!("Authorization: Bearer {TOKEN}\r\n")), 415, "Content-Type");
        assert_eq!(with(&format!("Authorization: Bearer {TOKEN}\r\nOrigin: http://other.example\r\n")).status, 403);
        expect_refusal(&post(without_token, path, &json!({})), 403, "start it with --admin_token_file");
        expect_refusal(&post(port, path, &json!({ "plann": true })), 400, "plann");
        assert_eq!(get(port, &format!("/api/v1/{path}")).status, 405);
    }
}

#[test]
fn fields_cannot_become_other_words_of_an_order() {
    let (_server, port, _token) = start_with_token(&[]);
    for node in ["", " ", "--force", "b --force", "b\n", "b\u{a0}--force"] {
        expect_refusal(&post(port, "orders/leave", &json!({ "node": node })), 400, "the id of a member");
    }
    for pace in [json!(null), json!(-1), json!(1.5), json!("1 --force")] {
        expect_refusal(&post(port, "orders/pace", &json!({ "pace": pace })), 400, "takes pace");
    }
    expect_refusal(&post(port, "orders/leave", &json!({})), 400, "takes node");
    expect_refusal(&post(port, "orders/leave", &json!({ "node": "b", "weight": 2 })), 400, "takes node");
    expect_refusal(&post(port, "orders/tell", &json!({})), 404, "no such order");
}

#[test]
fn a_lone_node_and_a_listed_ring_say_why_they_take_no_orders() {
    let (_server, lone, token) = start_with_token(&[]);
    let pair = Pair::start(&["--admin_token_file", token.0.to_str().unwrap()]);
    for (port, reason) in [(lone, "is alone"), (pair.admins[0], "--ringnode")] {
        expect_refusal(&post(port, "orders/pace", &json!({ "pace": 5 })), 409, reason);
        assert!(json(&get(port, "/api/v1/members"))["fixed"].as_str().unwrap().contains(reason));
    }
}

#[test]
fn a_plan_changes_nothing_and_an_order_reaches_its_node() {
    let token = TokenFile::new();
    let (first, port) = start(&["--cores", "1", "--node_id", "a", "--admin_token_file", token.0.to_str().unwrap()]);
    let (mut second, second_port) = start(&["--cores", "1", "--node_id", "b", "--join", &first.address().to_string()]);
    let document = json(&get(port, "/api/v1/openapi.json"));
    let order = |name: &str, body: Value| {
        let outcome = json(&post(port, &format!("orders/{name}"), &body));
        expect_as_described(&document, "/api/v1/orders/{name}", &outcome);
        outcome
    };
    settled(port, &[1, 1]);
    let plan = order("leave", json!({ "node": "b", "plan": true }));
    assert_eq!((&plan["done"], &plan["moves"]["nodes"][0]["share_next"]), (&Value::Null, &json!(100.0)));
    expect_refusal(&post(port, "orders/remove", &json!({ "node": "b" })), 409, "b answers");
    expect_refusal(&post(port, "orders/leave", &json!({ "node": "c" })), 409, "c is not in the ring");
    order("pace", json!({ "pace": 700 }));
    order("weight", json!({ "node": "b", "weight": 3 }));
    expect_as_described(&document, "/api/v1/members", &json(&get(second_port, "/api/v1/members")));
    let members = settled(port, &[1, 3]);
    assert!(members["status"]["pace"] == 700 && members["log"].to_string().contains("weight 3"), "{members}");
    // The links are older than this view, which is no reason for an alarm.
    for admin in [port, second_port] {
        get_until(admin, "/api/v1/node", |answer| json(answer)["verdicts"][0]["level"] == "ok");
        assert_eq!(sample(&get(admin, "/metrics").body, "pbcache_peer_view_differs", ""), 0.0);
    }
    expect_refusal(&post(port, "orders/pin", &json!({ "what": "key k", "to": "a --force" })), 400, "takes what");
    order("pin", json!({ "what": "partition 0-4095", "to": "b", "only": true }));
    let members = settled(port, &[1, 3]);
    expect_as_described(&document, "/api/v1/members", &members);
    let status = &members["status"];
    assert_eq!((&status["pins"][0]["now"]["nodes"], &status["nodes"][1]["share"]), (&json!(["b"]), &json!(100.0)));
    order("unpin", json!({ "what": "partition 0-4095" }));
    settled(port, &[1, 3]);
    order("leave", json!({ "node": "b" }));
    assert_eq!(second.wait(Duration::from_secs(30)), Some(0));
}
