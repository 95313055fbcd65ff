//! The answer to "is my data safe?", in JSON and in metrics, while nodes die, return and are removed.
//!
//! Lives here: the shares, the forecast and the losses. Not here: their display (`tests/page`).

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use support::node::{Node, command, program};
use support::ports::free_port;
use support::process::RunToEnd;

use crate::admin::api::{expect_as_described, json};
use crate::admin::asking::get;
use crate::admin::{get_until, sample, start};
use crate::disk::folder::Site;

fn safety(admin: u16, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let safety = json(&get_until(admin, "/api/v1/safety", |answer| is_wanted(&json(answer))));
    expect_as_described(&json(&get(admin, "/api/v1/openapi.json")), "/api/v1/safety", &safety);
    safety
}

/// The shares in thirds: all, too few, none, unknown.
fn thirds(safety: &Value) -> [f64; 4] {
    ["all", "too_few", "none", "unknown"].map(|name| (30.0 * safety["replicas"][name].as_f64().unwrap()).round() / 10.0)
}

fn kill(server: &mut Node) {
    server.signal(libc::SIGKILL);
    server.wait(Duration::from_secs(10));
}

/// Three nodes with a fixed list, of which the first has the admin listener.
struct Listed {
    ports: [u16; 3],
    admin: u16,
}

impl Listed {
    fn new() -> Self {
        Self { ports: [(); 3].map(|()| free_port()), admin: free_port() }
    }

    fn start(&self, node: usize) -> Node {
        let list = self.ports.map(|port| format!("127.0.0.1:{port}")).join(",");
        let admin = if node == 0 { self.admin } else { 0 };
        let line = format!("--cores 1 --redundancy 2 --handoff_rate 20 --admin_port {admin} --ringnode {list}");
        Node::spawn(command(self.ports[node], &line.split(' ').collect::<Vec<_>>()), self.ports[node])
    }
}

#[test]
fn a_standalone_node_tells_what_a_restart_and_a_crash_would_lose() {
    let site = Site::new();
    for (mode, restart, crash) in [
        ("none", "all", "all"),
        ("snapshot", "nothing", "all"),
        ("everysec", "nothing", "last_second"),
        ("always", "nothing", "nothing"),
    ] {
        let folder = site.root.join(mode);
        let (server, admin) = start(&["--cores", "1", "--durability", mode, "--data_dir", folder.to_str().unwrap()]);
        let told = safety(admin, |safety| safety["loss"]["crash"] == crash && safety["settled"] == true);
        assert_eq!((&told["state"], &told["loss"]["restart"]), (&json!("single"), &json!(restart)), "{told}");
        assert_eq!(told["summary"], told["loss"]["text"]);
        let labels = format!("restart=\"{restart}\",crash=\"{crash}\"");
        assert_eq!(sample(&get(admin, "/metrics").body, "pbcache_loss_info", &labels), 1.0);
        if mode == "snapshot" {
            server.connect().ask("SAVE\r\n", "+OK\r\n");
            safety(admin, |safety| safety["loss"]["crash"] == "since_snapshot");
        }
    }
}

/// Symptom: with a dead node, the page still said "2 copies of every item". Cause: it showed the option. Cure: a survey of the ring.
#[test]
#[ignore = "slow"]
fn the_shares_follow_nodes_that_die() {
    let ring = Listed::new();
    let mut servers = [0, 1, 2].map(|node| ring.start(node));
    let whole = safety(ring.admin, |safety| safety["settled"] == true);
    assert_eq!((&whole["state"], &whole["replicas"]["all"], &whole["next"]), (&json!("replicated"), &json!(1.0), &json!([])));
    get_until(ring.admin, "/metrics", |answer| sample(&answer.body, "pbcache_settled", "") == 1.0);

    kill(&mut servers[2]);
    let mut client = servers[0].connect();
    (0..90).for_each(|key| client.ask(format!("set k{key} 0 0 1\r\nx\r\n"), "STORED\r\n"));
    let id = format!("127.0.0.1:{}", ring.ports[2]);
    let short = safety(ring.admin, |safety| {
        let kept = format!("keep {} hints", hints_for(&json(&get(ring.admin, "/api/v1/nodes")), &id));
        safety["state"] == "degraded" && safety["next"].to_string().contains(&kept)
    });
    assert!((1.9..=2.1).contains(&thirds(&short)[1]) && thirds(&short)[2..] == [0.0, 0.0], "{short}");
    assert!(short["settled"] == false && short["next"][0]["removal_in_s"].is_null(), "{short}");
    assert!(short["next"][0]["text"].as_str().unwrap().contains("will not remove it by itself"), "{short}");
    let share = short["replicas"]["too_few"].as_f64().unwrap();
    let metrics = get_until(ring.admin, "/metrics", |answer| {
        (sample(&answer.body, "pbcache_keys_ratio", "too_few") - share).abs() < 1e-9
    });
    assert!(metrics.body.contains("\npbcache_settled 0\n") && !metrics.body.contains("pbcache_removal_seconds"));

    kill(&mut servers[1]);
    let lost = safety(ring.admin, |safety| safety["state"] == "unavailable");
    assert!((0.9..=1.1).contains(&thirds(&lost)[2]) && lost["replicas"]["all"] == 0.0, "{lost}");

    // The items that only the second and the third had are gone, though one of their owners is back.
    servers[1] = ring.start(1);
    let unsure = safety(ring.admin, |safety| safety["replicas"]["none"] == 0.0 && thirds(safety)[3] < 1.5);
    assert!(unsure["state"] == "unknown" && thirds(&unsure)[3] >= 0.9, "{unsure}");
}

/// The hints that all nodes report for one of them.
fn hints_for(nodes: &Value, id: &str) -> u64 {
    let peers = nodes["nodes"].as_array().unwrap().iter().filter_map(|node| node["report"]["peers"].as_array()).flatten();
    peers.filter(|peer| peer["id"] == id).map(|peer| peer["hints_pending"].as_u64().unwrap()).sum()
}

#[test]
#[ignore = "slow"]
fn a_node_that_has_restarted_empty_is_no_replica_until_it_is_refilled() {
    let ring = Listed::new();
    let mut servers = [0, 1, 2].map(|node| ring.start(node));
    safety(ring.admin, |safety| safety["settled"] == true);
    // At 20 items a second, the refill outlasts the test.
    let writes: String = (0..6000).map(|key| format!("ms k{key} 1 q\r\nx\r\n")).collect();
    servers[0].connect().ask(format!("{writes}mn\r\n"), "MN\r\n");
    kill(&mut servers[2]);
    servers[2] = ring.start(2);
    let refilled = safety(ring.admin, |safety| safety["next"].to_string().contains("which takes about"));
    assert!(refilled["settled"] == false && thirds(&refilled)[0] < 1.5 && refilled["replicas"]["none"] == 0.0, "{refilled}");

    // The second node dies with the only replicas of items that the third has not received yet.
    kill(&mut servers[1]);
    let unsure = safety(ring.admin, |safety| safety["next"].to_string().contains("is unreachable"));
    assert!(unsure["state"] == "unknown" && thirds(&unsure)[3] >= 0.9, "{unsure}");
}

#[test]
#[ignore = "slow"]
fn a_removal_is_forecast_and_restores_the_replicas() {
    let options = ["--cores", "1", "--redundancy", "2", "--removal_after", "4"];
    let (first, admin) = start(&options);
    let seed = first.address().to_string();
    let mut others = [(); 2].map(|()| Node::start(&[&options[..], &["--join", &seed]].concat()));
    get_until(admin, "/api/v1/ring", |answer| json(answer)["nodes"][2].is_object());
    safety(admin, |safety| safety["settled"] == true);
    let id = others[1].address().to_string();
    kill(&mut others[1]);
    let metrics = get_until(admin, "/metrics", |answer| answer.body.contains("pbcache_removal_seconds")).body;
    assert!(metrics.contains(&format!("pbcache_removal_seconds{{node=\"{id}\"}}")), "{metrics}");
    assert!(sample(&metrics, "pbcache_removal_seconds", "") <= 4.0);
    safety(admin, |safety| safety["settled"] == true && safety["state"] == "replicated");

    kill(&mut others[0]);
    let stuck = safety(admin, |safety| safety["next"][0]["node"].is_string() && safety["state"] == "degraded");
    let text = stuck["next"][0]["text"].as_str().unwrap();
    assert!(text.contains("that needs three nodes") && text.contains("pbcache ring remove"), "{stuck}");
}

#[test]
#[ignore = "slow"]
fn a_paused_node_is_unreachable_and_a_leave_costs_no_replica() {
    let options = ["--cores", "1", "--redundancy", "2", "--handoff_rate", "20"];
    let (first, admin) = start(&options);
    let seed = first.address().to_string();
    let others = [(); 2].map(|()| Node::start(&[&options[..], &["--join", &seed]].concat()));
    get_until(admin, "/api/v1/ring", |answer| json(answer)["nodes"][2].is_object());
    safety(admin, |safety| safety["settled"] == true);
    others[1].signal(libc::SIGSTOP);
    safety(admin, |safety| safety["state"] == "degraded");
    others[1].signal(libc::SIGCONT);
    safety(admin, |safety| safety["settled"] == true);

    let writes: String = (0..6000).map(|key| format!("ms k{key} 1 q\r\nx\r\n")).collect();
    first.connect().ask(format!("{writes}mn\r\n"), "MN\r\n");
    let leave = ["ring", "leave", &others[1].address().to_string(), "--force", "--node", &seed];
    assert!(Command::new(program()).args(leave).run_to_end().status.success());
    let leaving =
        safety(admin, |safety| safety["state"] == "replicated" && safety["next"].to_string().contains("partitions to"));
    assert_eq!(leaving["settled"], false);
}
