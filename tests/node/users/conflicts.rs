//! Conflicts at the gate: a user reads, lists and resolves only the losers of keys that it has the rights to.

use support::node::program;
use support::redis::Redis;

use super::*;
use crate::admin::asking::ask;
use crate::conflicts::ring::{CabledRing, versions};

#[test]
fn losers_need_the_rights_to_their_key() {
    let site = Site::new();
    let users = write(&site, "users", &file(&[("ann", "~cart:* %R~shelf:* %W~inbox:* ~x? +@all")]));
    let secret = write(&site, "secret", "swordfish under the bridge of sighs\n");
    let options = format!("-Y {} --cluster_secret_file {}", users.display(), secret.display());
    let ring = CabledRing::of_programs([program(); 2], &options, Some(&format!("admin admin{SECRET}")));
    let keys = ["cart:1", "shelf:1", "inbox:1", "xyz"];
    let [earlier, later] = ["a", "b"].map(|value| keys.map(|key| format!("SET {key} {value}")).join("; "));
    ring.split(&earlier, &later);
    ring.await_losers(4);
    let mut ann = Redis::connect(&format!("127.0.0.1:{}", ring.port(0)));
    assert_eq!(ann.ask(&format!("AUTH ann ann{SECRET}")), "OK");
    let bearer = format!("Authorization: Bearer ann{SECRET}\r\n");
    let mut allows = |command: &str, method: &str, path: &str| {
        let is_allowed = !ann.ask(command).starts_with("NOPERM");
        assert_eq!(ask(ring.port(1), method, path, &bearer, "").status != 403, is_allowed, "{path}");
        is_allowed
    };
    let reads = keys.map(|key| allows(&format!("CONFLICT GET {key}"), "GET", &format!("/_/conflict/{key}")));
    assert_eq!(reads, [true, true, false, false]);
    let lists = ["cart:", "shelf:1", "cart", "inbox:", "xy", ""]
        .map(|prefix| allows(format!("CONFLICT LIST {prefix}").trim(), "GET", &format!("/_/conflicts/{prefix}")));
    assert_eq!(lists, [true, true, false, false, false, false]);
    let resolves = keys.map(|key| {
        let seen = versions(&mut ring.redis(0), key);
        allows(&format!("CONFLICT RESOLVE {key} {seen} DEL"), "POST", &format!("/_/conflict/{key}/{seen}"))
    });
    assert_eq!(resolves, [true, false, false, false]);
    assert_eq!(ring.redis(1).ask("CONFLICT LIST"), "inbox:1 shelf:1 xyz");
}
