//! Blocking pops that reach their coordinator after a later push.
//!
//! Lives here: such pops of a dead node, of a client that has left, and of one that waits. Not here: the ring (`partial`).

use std::thread::sleep;
use std::time::Duration;

use support::redis::Redis;

use super::ProxiedRing;

/// Shorter than the life of a forwarded command.
const DELAY: Duration = Duration::from_millis(150);

/// A pop on its way from node 0 to node 1.
struct LatePop {
    nodes: ProxiedRing,
    key: String,
    waiter: Redis,
    producer: Redis,
}

impl LatePop {
    /// Sends `pop`, in which `KEY` stands for a key that node 0 does not own, and that was a list before.
    fn send(pop: &str) -> Self {
        let nodes = ProxiedRing::start(&["--failure_timeout=2000"]);
        let mut client = nodes.ring.connect(1);
        let mut owner = |key: &str, rank: usize| client.stat(&format!("where {key}"), &format!("owner_{rank}"));
        let mut keys = (0..1000).map(|number| format!("{{jobs{number}}}"));
        let key = keys.find(|key| owner(key, 0).starts_with("n1 ") && owner(key, 1).starts_with("n2 ")).unwrap();
        let [mut waiter, producer] = [0, 1].map(|node| Redis::connect(&nodes.ring.id(node)));
        // The pop is sent at once only over a link that has just answered.
        assert_eq!(waiter.ask(&format!("RPUSH {key} old; LPOP {key}")), "1; old");
        nodes.ways.slow(0, 1, DELAY);
        waiter.send(&pop.replace("KEY", &key));
        sleep(DELAY / 8);
        Self { nodes, key, waiter, producer }
    }
}

/// Symptom: a job was lost, though it was pushed after the death of its worker's node. Cause: the pop was still on its way, and only
/// that node could have undone it. Cure: a pop takes nothing from a key that is newer than itself.
#[test]
#[ignore = "slow"]
fn a_late_pop_of_a_dead_node_takes_no_element() {
    for (pop, push) in
        [("BLPOP KEY 0", "RPUSH KEY job"), ("BRPOP KEY KEY:low 0", "RPUSH KEY:low job"), ("BZPOPMIN KEY 0", "ZADD KEY 1 job")]
    {
        let mut late = LatePop::send(pop);
        late.nodes.ring.kill(0);
        sleep(DELAY / 16);
        assert_eq!(late.producer.ask(&push.replace("KEY", &late.key)), "1");
        sleep(4 * DELAY);
        assert_eq!(late.producer.ask(&"EXISTS KEY KEY:low".replace("KEY", &late.key)), "1", "{pop}");
    }
}

/// An element that is popped and put back would lose its key's expiry.
#[test]
#[ignore = "slow"]
fn a_late_pop_of_a_client_that_has_left_changes_nothing() {
    let LatePop { nodes: _nodes, key, waiter, mut producer } = LatePop::send("BLPOP KEY 0");
    drop(waiter);
    sleep(DELAY / 16);
    producer.ask(&format!("MULTI; RPUSH {key} job; EXPIRE {key} 600; EXEC"));
    sleep(8 * DELAY);
    assert_eq!(producer.ask(&format!("PERSIST {key}; LPOP {key}")), "1; job");
}

#[test]
#[ignore = "slow"]
fn a_late_pop_of_a_waiting_client_gets_the_element() {
    let mut late = LatePop::send("BLPOP KEY 0");
    assert_eq!(late.producer.ask(&format!("RPUSH {} job", late.key)), "1");
    assert_eq!(late.waiter.answer(), format!("{} job", late.key));
}
