//! The list of clients, and closing one.
//!
//! Lives here: `/api/v1/clients`. Not here: its guards (`orders`), `stats conns` (`stats`).

use serde_json::json;

use super::{TokenFile, event, json, post, start_with_token};
use crate::admin::asking::get;
use crate::admin::get_until;
use crate::admin::others::Pair;

#[test]
fn a_client_is_found_by_its_name_and_closed_alone() {
    for io in ["auto", "epoll"] {
        let (server, port, _token) = start_with_token(&["--io", io]);
        let (mut named, mut other) = (server.connect(), server.connect());
        named.ask("CLIENT SETNAME worker+1\r\n", "+OK\r\n");
        other.ask("get k\r\n", "END\r\n");
        named.send("BLPOP jobs 0\r\n");
        let found =
            json(&get_until(port, "/api/v1/clients?filter=er+1", |answer| json(answer)["clients"][0]["state"] == "blocked"));
        assert_eq!((&found["count"], &found["clients"][0]["name"]), (&json!(1), &json!("worker+1")));
        let first = json(&get(port, "/api/v1/clients?limit=1"));
        assert_eq!((&first["count"], first["clients"].as_array().unwrap().len()), (&json!(2), 1));
        let chosen = json!({ "id": found["clients"][0]["id"] });
        assert_eq!(post(port, "clients/close", &chosen).status, 200);
        assert_eq!(named.read_to_end(), b"");
        other.ask("get k\r\n", "END\r\n");
        get_until(port, "/api/v1/clients", |answer| json(answer)["count"] == 1);
        assert_eq!(post(port, "clients/close", &chosen).status, 404);
        assert_eq!(["limit=0", "filter=%z"].map(|query| get(port, &format!("/api/v1/clients?{query}")).status), [400; 2]);
    }
}

/// Symptom: a ring without clients showed some. Cause: the cores' counts include links. Cure: the count that `--conn_limit` bounds.
#[test]
fn links_between_nodes_are_no_clients() {
    let token = TokenFile::new();
    let pair = Pair::start(&["--admin_token_file", token.0.to_str().unwrap()]);
    let mut client = pair.servers[0].connect();
    (0..20).for_each(|key| client.ask(format!("set k{key} 0 0 1\r\nx\r\n"), "STORED\r\n"));
    for (admin, count) in pair.admins.into_iter().zip([1, 0]) {
        event(admin, |figures| figures["connections"] == count);
        get_until(admin, "/api/v1/clients", |answer| json(answer)["count"] == count);
    }
    assert_eq!(post(pair.admins[1], "clients/close", &json!({ "id": 1 })).status, 404);
}
