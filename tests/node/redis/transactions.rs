//! Transactions on a lone node: commands about the connection inside them, and watched keys that are absent.
//!
//! Lives here: the nodes for these stories. Not here: rings (`cluster/transactions`), single answers (`transcripts`).

use support::node::Node;
use support::redis::Redis;
use support::stories::{postponed, quiet};

use crate::disk::folder::{ALWAYS, Site};

#[test]
#[ignore = "slow"]
fn commands_about_the_connection_take_effect_with_their_transaction() {
    for options in ["--cores 1", "--cores 4", "--cores 2 --io epoll", "--cores 2 --database 1=together,keep"] {
        let server = Node::start(&options.split(' ').collect::<Vec<_>>());
        postponed::tell(&server.address().to_string());
    }
    let site = Site::new();
    postponed::tell(&site.start(ALWAYS).server.address().to_string());
}

#[test]
fn a_client_that_has_turned_replies_off_gets_none() {
    for options in ["--cores 1", "--cores 4", "--cores 2 --io epoll"] {
        let server = Node::start(&options.split(' ').collect::<Vec<_>>());
        quiet::tell(&server.address().to_string());
    }
}

#[test]
fn a_transaction_may_select_an_ordered_database_but_not_mix_it_with_others() {
    let server = Node::start(&["--cores", "2", "--database", "2=ordered"]);
    let mut client = Redis::connect(&server.address().to_string());
    assert_eq!(client.ask("MULTI; SELECT 2; INCR n; SELECT 0; EXEC; GET n"), "OK; QUEUED; QUEUED; QUEUED; OK 1 OK; nil");
    assert!(!client.ask("MULTI; INCR n; SELECT 2; INCR n; EXEC").ends_with(" 2"));
    assert_eq!(client.ask("GET n; SELECT 2; GET n"), "nil; OK; 1");
}

#[test]
fn a_user_needs_the_right_to_a_postponed_command() {
    let server = Node::start(&["--cores", "2"]);
    let mut client = Redis::connect(&server.address().to_string());
    assert_eq!(client.ask("ACL SETUSER u on >p ~a* +@all -client|list; AUTH u p"), "OK; OK");
    assert_eq!(client.ask("MULTI; SELECT 1; INCR a; EXEC; GET a"), "OK; QUEUED; QUEUED; OK 1; 1");
    let answers = client.ask("MULTI; CLIENT LIST; EXEC");
    assert!(answers.contains("NOPERM") && answers.contains("EXECABORT"), "{answers}");
}

/// Symptom: EXEC ran though another client had made a watched key and deleted it again. Cause: an absent key has no version.
/// Cure: its core counts its writes.
#[test]
fn a_watched_key_that_comes_and_goes_fails_the_transaction() {
    for cores in ["1", "4"] {
        let server = Node::start(&["--cores", cores]);
        let [mut client, mut second, mut other] = [(); 3].map(|()| Redis::connect(&server.address().to_string()));
        for (number, write) in
            ["SET # 1; DEL #", "RPUSH # a; LPOP #", "SET other 1; RENAME other #; FLUSHDB"].iter().enumerate()
        {
            for command in ["INCR n", "EVAL return(1) 0"] {
                let key = format!("key{number}");
                assert_eq!([&mut client, &mut second].map(|it| it.ask(&format!("WATCH {key}"))), ["OK"; 2]);
                assert_eq!(second.ask("UNWATCH"), "OK");
                other.ask(&write.replace('#', &key));
                assert_eq!(client.ask(&format!("MULTI; {command}; EXEC")), "OK; QUEUED; nil", "{write}");
                assert_eq!(client.ask(&format!("WATCH {key}")), "OK");
                other.ask(&format!("DEL {key}; SET beside 1"));
                assert_eq!(client.ask("MULTI; PING; EXEC"), "OK; QUEUED; PONG");
            }
        }
        for (write, answer) in [("PING", "PONG"), ("SET absent 1; DEL absent", "nil")] {
            assert_eq!(client.ask("WATCH absent"), "OK");
            other.ask(&format!("SWAPDB 0 1; {write}"));
            assert_eq!(client.ask("MULTI; PING; EXEC"), format!("OK; QUEUED; {answer}"));
        }
    }
}
