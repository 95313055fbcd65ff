//! HTTP clients at the gate.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::admin::asking::{ask, get};

fn basic(user: &str) -> String {
    format!("Authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:{user}{SECRET}")))
}

/// The status of the next answer on a connection that stays open.
fn status(client: &mut Client) -> String {
    let head = client.lines_until("");
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")).map_or(0, |length| length.parse().unwrap());
    client.stream.read_exact(&mut vec![0; length]).unwrap();
    head[0][9..12].into()
}

#[test]
fn each_method_needs_its_redis_command_and_its_key() {
    let node = Guarded::start(&[("ann", "")], &[]);
    let port = node.server.port;
    for (method, command) in [("PUT", "set"), ("POST", "set"), ("GET", "get"), ("HEAD", "get"), ("DELETE", "del")] {
        for (rules, is_allowed) in [("~* +@all -", false), ("~other -@all +", false), ("~a:* -@all +", true)] {
            assert_eq!(node.admin(&format!("ACL SETUSER ann resetkeys {rules}{command}")), "OK");
            let status = ask(port, method, "/a%3Ab", &basic("ann"), "").status;
            assert!(if is_allowed { status < 300 } else { status == 403 }, "{method} with {rules}: {status}");
        }
        let refused = ask(port, method, "/a:b", "", "");
        assert_eq!((refused.status, refused.field("www-authenticate")), (401, "Basic realm=\"pbcache\""));
        assert_eq!(refused.body.is_empty(), method == "HEAD");
    }
    assert_eq!([get(port, "/_/healthz").status, get(port, "/_/readyz").status], [200, 200]);
}

#[test]
fn each_request_of_a_connection_names_its_user() {
    let node = Guarded::start(&[("ann", "~own +get")], &[]);
    let mut client = node.server.connect();
    let bearer = format!("authorization: bearer admin{SECRET}\r\n");
    let exchanges =
        [(basic("admin"), "204"), (String::new(), "401"), (basic("ann"), "403"), (bearer, "204"), (basic("nobody"), "401")];
    client.send(
        exchanges.iter().map(|(field, _)| format!("GET /key HTTP/1.1\r\nHost: localhost\r\n{field}\r\n")).collect::<String>(),
    );
    exchanges.iter().for_each(|(field, expected)| assert_eq!(status(&mut client), *expected, "{field}"));
    for field in ["Authorization: Basic !\r\n", "Authorization:\r\n"] {
        client.send(format!("GET /key HTTP/1.1\r\nHost: localhost\r\n{field}\r\n"));
        assert_eq!(status(&mut client), "401");
    }
    is_closed(&mut client);
}

#[test]
fn a_body_is_refused_before_it_is_sent() {
    let node = Guarded::start(&[("ann", "~own +set")], &[]);
    for framing in ["Content-Length: 500000", "Content-Length: 5\r\nExpect: 100-continue", "Transfer-Encoding: chunked"] {
        for (field, expected) in [(String::new(), "401"), (basic("ann"), "403")] {
            let mut client = node.server.connect();
            client.send(format!("PUT /other HTTP/1.1\r\nHost: localhost\r\n{framing}\r\n{field}\r\n"));
            assert_eq!(status(&mut client), expected, "{framing}");
            is_closed(&mut client);
        }
    }
    assert_eq!(ask(node.server.port, "PUT", "/own", &basic("ann"), &"v".repeat(500_000)).status, 201);
    assert_eq!(node.admin("KEYS *"), "[own]");
}

#[test]
fn without_users_the_field_means_nothing() {
    let server = Node::start(&["--cores", "1"]);
    assert_eq!(ask(server.port, "PUT", "/key", &basic("nobody"), "value").status, 201);
}
