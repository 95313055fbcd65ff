//! Messages and keyspace events on several cores.
//!
//! Lives here: a subscriber whose core is held up, and the event `new`. Not here: the order of scripts' messages (`one_server`).

use std::time::Duration;

use support::redis::Redis;

use super::{start, start_with_shard_ports};

/// Symptom: Celery waited for a result without end. Cause: it does not wait for the answer to `SUBSCRIBE`, which lay unread at one core
/// while another published. Cure: a message without a subscriber waits until all cores have read their input.
#[test]
fn a_message_does_not_overtake_an_unanswered_subscription() {
    let (_server, addresses) = start_with_shard_ports();
    let [mut runner, mut subscriber, mut publisher] = [0, 0, 1].map(|core| Redis::connect(&addresses[core]));
    [&mut runner, &mut subscriber].into_iter().for_each(|client| assert_eq!(client.ask("PING"), "PONG"));
    for (subscribe, publish, message) in [
        ("SUBSCRIBE a", "PUBLISH a done", "message a done"),
        ("SSUBSCRIBE a", "SPUBLISH a done", "smessage a done"),
        ("PSUBSCRIBE b*", "MULTI; PUBLISH b done; EXEC", "pmessage b* b done"),
    ] {
        runner.send_words(&["EVAL", "local start = os.clock() while os.clock() - start < 0.3 do end", "0"]);
        std::thread::sleep(Duration::from_millis(50));
        subscriber.send(subscribe);
        assert!(publisher.ask(publish).ends_with('1'), "{publish}");
        assert!(subscriber.answer().starts_with(&subscribe.to_lowercase()));
        assert_eq!([subscriber.answer(), runner.answer()], [message, "nil"]);
    }
    assert_eq!(publisher.ask(&["PUBLISH nobody 1"; 1000].join("; ")), ["0"; 1000].join("; "));
}

/// Symptom: on a core with many busy clients, a message still overtook a subscription. Cause: the core answered after one turn, but
/// Linux 6.13 and later read only 20 sockets in a call, and epoll as many as there are buffers. Cure: it answers after a short turn.
/// On a busy machine, the publisher also saw the subscriber's count before the subscription was queued. Cure: the count comes last.
#[test]
#[ignore = "slow"]
fn a_message_does_not_overtake_a_subscription_behind_many_other_clients() {
    let (server, addresses) = start_with_shard_ports();
    let mut others: Vec<Redis> = (0..400).map(|_| Redis::connect(&addresses[0])).collect();
    let [mut subscriber, mut publisher] = [0, 1].map(|core| Redis::connect(&addresses[core]));
    others.iter_mut().chain([&mut subscriber]).for_each(|client| assert_eq!(client.ask("PING"), "PONG"));
    server.signal(libc::SIGSTOP);
    std::thread::sleep(Duration::from_millis(50));
    for client in &mut others {
        client.send_words(&["EVAL", "local start = os.clock() while os.clock() - start < 0.0005 do end", "0"]);
    }
    subscriber.send("SUBSCRIBE a");
    publisher.send("PUBLISH a done");
    server.signal(libc::SIGCONT);
    assert_eq!([publisher.answer(), subscriber.answer()], ["1", "subscribe a 1"]);
    assert_eq!(subscriber.answer(), "message a done");
}

/// Symptom: Celery lost the results of a group. Cause: its `SUBSCRIBE`s lay behind many `UNSUBSCRIBE`s, each of which stopped the connection
/// until the pub/sub thread had answered. Cure: only their replies wait.
#[test]
fn a_subscription_behind_many_unsubscriptions_misses_no_message() {
    for options in ["--cores 1", "--cores 4", "--cores 2 --io epoll"] {
        let server = start(options);
        let [mut subscriber, mut publisher] = [(); 2].map(|()| server.redis());
        let each = |verb: &str| (0..100).map(|number| format!("{verb} {number}")).collect::<Vec<_>>().join("; ");
        for _ in 0..5 {
            subscriber.ask(&each("SUBSCRIBE"));
            assert_eq!(publisher.ask("MULTI; PUBLISH 99 old; EXEC"), "OK; QUEUED; 1");
            subscriber.send(&format!("{}; SUBSCRIBE news", each("UNSUBSCRIBE")));
            assert_eq!(publisher.ask("PUBLISH news done"), "1", "{options}");
            assert_eq!(subscriber.answer(), "message 99 old");
            (0..100).for_each(|number| assert_eq!(subscriber.answer(), format!("unsubscribe {number} {}", 99 - number)));
            assert_eq!(subscriber.answer(), "subscribe news 1");
            assert_eq!(subscriber.answer(), "message news done");
            assert_eq!(subscriber.ask("UNSUBSCRIBE; GET k"), "unsubscribe news 0; nil");
        }
    }
}

#[test]
fn a_client_that_goes_over_to_prefixes_hears_of_a_key_once() {
    let server = start("--cores 4");
    let [mut reader, mut writer, mut listener] = [(); 3].map(|()| server.redis());
    let track = format!("CLIENT TRACKING ON REDIRECT {}", listener.ask("CLIENT ID"));
    listener.ask("SUBSCRIBE __redis__:invalidate");
    // The other reader keeps the cores from forgetting the reads.
    assert_eq!(writer.ask("CLIENT TRACKING ON"), "OK");
    assert_eq!(reader.ask(&format!("{track}; GET k; CLIENT TRACKING OFF; {track} BCAST")), "OK; nil; OK; OK");
    assert_eq!(writer.ask("INCR k"), "1");
    assert_eq!([listener.ask("PING 1"), listener.answer()], ["message __redis__:invalidate k", "pong 1"]);
}

/// Symptom: the first events after `CONFIG SET notify-keyspace-events` were lost now and then. Cause: its OK did not wait until core 0
/// had passed the classes to the pub/sub thread. Cure: they are passed before the wait for all cores.
#[test]
#[ignore = "slow"]
fn events_are_on_as_soon_as_config_set_has_answered() {
    let server = start("--cores 4");
    let (mut subscriber, mut client) = (server.redis(), server.redis());
    subscriber.ask("SUBSCRIBE __keyevent@0__:set");
    for round in 0..500 {
        client.ask("CONFIG SET notify-keyspace-events E");
        client.ask(&format!("CONFIG SET notify-keyspace-events EA; SET k{round} 1; PUBLISH __keyevent@0__:set end"));
        assert_eq!(subscriber.answer(), format!("message __keyevent@0__:set k{round}"));
        assert_eq!(subscriber.answer(), "message __keyevent@0__:set end");
    }
}

#[test]
fn a_key_that_is_created_has_the_event_new_ahead_of_its_others() {
    let stories = [
        ("SET a 1; SET a 2; SET a 3 NX; SET b 1 XX", "new a, set a, set a"),
        ("INCR b; INCR b", "new b, incrby b, incrby b"),
        ("RPUSH c x y; RPUSH c z; LPUSHX d x; INCR c", "new c, rpush c, rpush c"),
        ("RENAME c d; COPY d e", "new d, rename_from c, rename_to d, new e, copy_to e"),
        ("MULTI; SET f 1; DEL f; SADD f m; SET a 4; EXEC", "new f, set f, del f, new f, sadd f, set a"),
        ("EVAL return({redis.call('set',ARGV[1],1),redis.call('set','a',5)}) 0 g", "new g, set g, set a"),
        ("MOVE g 1", "new g, move_from g, move_to g"),
        ("CONFIG SET notify-keyspace-events EA; SET h 1", "set h"),
    ];
    for options in ["--cores 1", "--cores 4"] {
        let server = start(options);
        let (mut client, mut subscriber) = (server.redis(), server.redis());
        assert_eq!(client.ask("CONFIG SET notify-keyspace-events EAn"), "OK");
        subscriber.ask("PSUBSCRIBE *");
        for (commands, expected) in stories {
            commands.split("; ").chain(["PUBLISH end now"]).for_each(|command| _ = client.ask(command));
            let event = |message: String| Some(message.split_once("__:")?.1.to_string());
            let events: Vec<String> = std::iter::repeat_with(|| subscriber.answer()).map_while(event).collect();
            assert_eq!(events.join(", "), expected, "{options}: {commands}");
        }
    }
}

/// Symptom: a subscriber's `PING` overtook the message of a transaction that was already answered. Cause: such a message is only
/// queued by then. Cure: the `PING` waits for that queue.
#[test]
fn the_message_of_an_answered_transaction_precedes_a_later_pong() {
    let server = start("--cores 4");
    let [mut publisher, mut subscriber] = [(); 2].map(|()| server.redis());
    assert_eq!(subscriber.ask("SUBSCRIBE news"), "subscribe news 1");
    // Each message is matched against these, so the pub/sub thread lags behind.
    let mut patterns = server.redis();
    (0..300).for_each(|pattern| _ = patterns.ask(&format!("PSUBSCRIBE *other{pattern}*")));
    for round in 0..200 {
        assert!(publisher.ask(&format!("MULTI; SET key{round} 1; PUBLISH news {round}; EXEC")).ends_with("OK 1"));
        assert_eq!(subscriber.ask("PING x"), format!("message news {round}"));
        assert_eq!(subscriber.answer(), "pong x");
    }
}
