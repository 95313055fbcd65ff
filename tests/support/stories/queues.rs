//! Stories of waiting clients that hold for a lone node and for a ring alike.
//!
//! Lives here: the stories. Not here: the nodes (`node/queues`, `cluster/waiting`).

use std::time::Duration;

use crate::random::Random;
use crate::redis::Redis;
use crate::wait::until;

/// Symptom: a stopped worker cost the next job, and its connection stayed for good. Cause: the end of a waiting client's input was ignored, or
/// never read behind pipelined requests. Cure: its socket is read on, and the end ends the wait.
pub fn a_client_that_has_gone_gets_nothing(worker_node: &str, producer_node: &str) {
    let mut producer = Redis::connect(producer_node);
    let lists = ["BLPOP q 0", "BRPOP p q 0", "BLMOVE q p LEFT LEFT 0", "BRPOPLPUSH q p 0", "BLMPOP 0 2 p q LEFT"];
    let sets = ["BZPOPMIN q 0", "BZPOPMAX p q 0", "BZMPOP 0 1 q MIN"];
    let lists = lists.map(|wait| (wait, "RPUSH q job; LPOP q", "1; job"));
    let sets = sets.map(|wait| (wait, "ZADD q 1 job; ZPOPMIN q", "1; job 1"));
    for (wait, push, answers) in lists.into_iter().chain(sets) {
        for behind in [0, 1, 500] {
            let pipeline = wait.to_string() + &format!("; SET p {}", "v".repeat(1000)).repeat(behind);
            assert_eq!(Redis::waiting(worker_node, &pipeline).leave(), "closed", "{wait}, {behind} behind it");
            assert_eq!(producer.ask(push), answers, "{wait}");
            assert_eq!(producer.ask("EXISTS p"), "0");
        }
    }
}

/// Symptom: an element vanished when its client left while it was served. Cause: nobody looked for the client between the pop and the answer.
/// Cure: the client's core looks before it sends, and the elements go back to their places otherwise.
pub fn an_element_is_sent_or_stays(worker_node: &str, producer_node: &str) {
    let (mut producer, mut random) = (Redis::connect(producer_node), Random(1));
    let (list, set) = (
        ("RPUSH # a b c", "LRANGE # 0 -1", "a b c"),
        ("ZADD # 1.5 a 2 b inf c", "ZRANGE # 0 -1 WITHSCORES", "a 1.5 b 2 c inf"),
    );
    let cases = [
        ("BLPOP other # 0", list, "# a", "b c"),
        ("BRPOP # 0", list, "# c", "a b"),
        ("BLMPOP 0 2 other # LEFT COUNT 2", list, "# a b", "c"),
        ("BLMPOP 0 1 # RIGHT COUNT 5", list, "# c b a", ""),
        ("BZPOPMIN # 0", set, "# a 1.5", "b 2 c inf"),
        ("BZMPOP 0 2 # other MAX COUNT 2", set, "# c inf b 2", "a 1.5"),
    ];
    for round in 0..120 {
        let (wait, (push, show, all), sent, rest) = cases[round % cases.len()];
        let named = |text: &str| text.replace('#', &format!("race{round}"));
        let mut worker = Redis::connect(worker_node);
        worker.ask(&format!("HELLO {}", 2 + random.below(2)));
        worker.send(&named(wait));
        producer.send(&named(push));
        std::thread::sleep(Duration::from_micros(1 << random.below(12)));
        let heard = worker.leave();
        assert_eq!(producer.answer(), "3");
        assert!(heard == "closed" || heard == named(sent), "{wait}: {heard}");
        until(|| producer.ask(&named(show)) == if heard == "closed" { all } else { rest });
    }
}

/// Symptom: `LLEN` showed an element that a waiting client was due, and a later `LPOP` took it. Cause: waiters were served some time after the
/// push. Cure: later commands on the key wait until the waiters have had their turn.
pub fn waiters_go_first_and_in_order(node: &str) {
    let mut producer = Redis::connect(node);
    let pushes = ["RPUSH # a b", "RPUSH #s a b; RENAME #s #", "MULTI; SET #s v; RPUSH # a b; EXEC"];
    let looks = [
        ("LLEN #", "0"),
        ("LPOP #", "nil"),
        ("DEL #", "0"),
        ("BLPOP # 0.001", "nil"),
        ("LMOVE # #t LEFT LEFT", "nil"),
        ("LMPOP 2 #t # LEFT", "nil"),
        ("MULTI; LLEN #t; LPOP #; EXEC", "0 nil"),
    ];
    for round in 0..2 * pushes.len() * looks.len() {
        let (push, (look, seen)) = (pushes[round % pushes.len()], looks[round % looks.len()]);
        let named = |text: &str| text.replace('#', &format!("order{round}"));
        let workers = ["BLPOP # 0", "BLPOP #u # # 0"].map(|wait| Redis::waiting(node, &named(wait)));
        let answers = producer.ask(&named(&format!("{push}; {look}")));
        assert!(answers.ends_with(&format!("; {seen}")), "{push}; {look}: {answers}");
        assert_eq!(workers.map(|mut worker| worker.answer()), ["# a", "# b"].map(named));
    }
}

/// Symptom: `SET` on an awaited key ended the wait with `WRONGTYPE`. Cause: any new value made the whole command run again. Cure: a waiter is
/// tried only for a value of its type, and on that key alone.
pub fn another_type_leaves_a_client_waiting(worker_node: &str, producer_node: &str) {
    let mut producer = Redis::connect(producer_node);
    let waits = ["BLPOP one two 0", "BZPOPMIN one 0", "BLPOP one 0", "BLMOVE three text LEFT LEFT 0"];
    let [mut either, mut set, mut list, mut mover] = waits.map(|wait| Redis::waiting(worker_node, wait));
    assert_eq!(producer.ask("SET one x; GET one"), "OK; x");
    assert_eq!(producer.ask("RPUSH two a"), "1");
    assert_eq!(either.answer(), "two a");
    assert_eq!(producer.ask("RPUSH new b; RENAME new one"), "1; OK");
    assert_eq!(list.answer(), "one b");
    assert_eq!(producer.ask("ZADD one 1 c"), "1");
    assert_eq!(set.answer(), "one c 1");
    // One after the other: in a ring, a pipeline keeps its order only for each key.
    assert_eq!(producer.ask("SET text x"), "OK");
    assert_eq!(producer.ask("RPUSH three d"), "1");
    assert!(mover.answer().starts_with("WRONGTYPE"));
    assert_eq!(producer.ask("LPOP three"), "d");
}
