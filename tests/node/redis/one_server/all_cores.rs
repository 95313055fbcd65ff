//! Quick scripts that their client's core runs on the engines of all cores.
//!
//! Lives here: their answers beside those of one core, their atomicity, and the scripts that must not run this way. Not here:
//! scripts on the transaction thread (`in_place`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use support::random::Random;
use support::redis::Redis;
use support::wait::until;

use super::in_place::{draw_command, draw_wide_command, statistic};
use super::{connect, start};

/// A loaded script that does nothing without arguments.
struct Script(String);

impl Script {
    fn load(client: &mut Redis, body: &str) -> Self {
        Self(client.call(&["SCRIPT", "LOAD", &format!("if #ARGV == 0 then return 0 end {body}")]))
    }

    /// Runs it without arguments until it counts as quick.
    fn warm_up(&self, client: &mut Redis) {
        let before = on_all_cores(client);
        until(|| {
            (0..20).for_each(|_| _ = self.call(client, &[]));
            on_all_cores(client) > before
        });
    }

    fn words<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        [&["EVALSHA", &self.0, "0"], arguments].concat()
    }

    fn call(&self, client: &mut Redis, arguments: &[&str]) -> String {
        client.call(&self.words(arguments))
    }

    /// Returns the answer, and whether the script has run on all cores.
    fn try_on_all_cores(&self, client: &mut Redis, arguments: &[&str]) -> (String, bool) {
        self.warm_up(client);
        let before = on_all_cores(client);
        let_cores_sleep();
        let answer = self.call(client, arguments);
        (answer, on_all_cores(client) > before)
    }
}

fn on_all_cores(client: &mut Redis) -> u64 {
    statistic(client, "scripts_on_all_cores")
}

/// INFO has woken them.
fn let_cores_sleep() {
    std::thread::sleep(Duration::from_millis(2));
}

/// The body of a script that runs its arguments as `in_place::RUN_ALL` does, but calls these commands by their literal names.
fn runner_of(commands: &[String]) -> String {
    let names: BTreeSet<&str> = commands.iter().filter_map(|command| command.split(',').next()).collect();
    let calls: String =
        names.iter().map(|name| format!("{name} = function(...) return redis.pcall('{name}', ...) end, ")).collect();
    format!(
        "local calls, answers = {{{calls}}}, {{}} for _, command in ipairs(ARGV) do local words = {{}} \
         for word in command:gmatch('[^,]+') do if word == 'many' then for n = 1, 600 do words[#words + 1] = n .. '.0000001' end \
         else words[#words + 1] = word end end answers[#answers + 1] = calls[words[1]](unpack(words, 2)) end return answers"
    )
}

#[test]
#[ignore = "slow"]
fn a_script_on_all_cores_answers_as_on_one() {
    let draw = |random: &mut Random| match random.below(10) {
        0 => format!("rename,l{},l{}", 1 + random.below(4), 1 + random.below(4)),
        1..4 => draw_command(random, 5),
        _ => draw_wide_command(random),
    };
    let mut random = Random(37);
    let is_on_keys = |command: &String| !command.starts_with("select") && command != "dbsize";
    let commands: Vec<String> = (0..2000).map(|_| draw(&mut random)).filter(is_on_keys).collect();
    let servers = ["--cores 1", "--cores 4"].map(start);
    let [mut alone, mut spread] = servers.each_ref().map(connect);
    let [script, _] = [&mut alone, &mut spread].map(|client| Script::load(client, &runner_of(&commands)));
    let mut count = 0;
    for commands in commands.chunks(10) {
        // After a write, a long script stays where it is.
        let arguments: Vec<&str> = ["incr,runs"].into_iter().chain(commands.iter().map(String::as_str)).collect();
        let (answer, was_on_all_cores) = script.try_on_all_cores(&mut spread, &arguments);
        assert_eq!(answer, script.call(&mut alone, &arguments), "{commands:?}");
        count += usize::from(was_on_all_cores);
    }
    assert!(count > 0);
}

#[test]
#[ignore = "slow"]
fn a_script_on_all_cores_neither_sees_nor_shows_a_part_of_a_command() {
    let server = start("--cores 4");
    let body = "local first = redis.call('get', 'k' .. 0) for n = 0, 7 do \
                if redis.call('get', 'k' .. n) ~= first then return 'mixed' end redis.call('set', 'k' .. n, ARGV[1]) end return 'whole'";
    let (script, is_over) = (Script::load(&mut connect(&server), body), AtomicBool::new(false));
    let mset = |value: &str| (0..8).fold("MSET".to_string(), |line, n| format!("{line} k{n} {value}"));
    let work = |seed: u64| {
        let (mut client, mut random) = (connect(&server), Random(seed));
        while !is_over.load(Relaxed) {
            let value = random.below(1_000_000).to_string();
            match random.below(12) {
                0..6 => assert_eq!(script.call(&mut client, &[&value]), "whole"),
                6..9 => assert_eq!(client.ask(&mset(&value)), "OK"),
                // The cores sleep at the global lock while the control plane answers.
                9 => {
                    client.ask(&format!("MULTI; SET k3 -1; {} {}; EXEC", "CONFIG GET *; ".repeat(3).trim_end(), mset(&value)));
                }
                _ => {
                    let answer = client.ask("MGET k0 k1 k2 k3 k4 k5 k6 k7");
                    let values: BTreeSet<&str> = answer.split(' ').collect();
                    assert_eq!(values.len(), 1, "{answer}");
                }
            }
            std::thread::sleep(Duration::from_micros(random.below(2000)));
        }
    };
    let mut operator = connect(&server);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..6).map(|seed| scope.spawn(move || work(seed))).collect();
        let end = Instant::now() + Duration::from_secs(8);
        // These runs keep the script's record good, also on a busy machine.
        while Instant::now() < end && !workers.iter().any(|worker| worker.is_finished()) {
            (0..20).for_each(|_| _ = script.call(&mut operator, &[]));
            std::thread::sleep(Duration::from_millis(10));
        }
        is_over.store(true, Relaxed);
    });
    script.warm_up(&mut operator);
}

/// Symptom: the message of a later script came first. Cause: the engines were given back before the messages were sent, and a core
/// that had waited for its engine ran the next script at once. Cure: the messages go first.
#[test]
#[ignore = "slow"]
fn messages_keep_the_order_of_scripts_on_all_cores_and_on_the_thread() {
    let server = start("--cores 4");
    let (mut listener, mut clients) = (connect(&server), [(); 8].map(|()| connect(&server)));
    let script = Script::load(&mut listener, "return redis.call('publish', 'news', redis.call('incr', 'k' .. 0))");
    script.warm_up(&mut listener);
    listener.ask("SUBSCRIBE news");
    for first in (1..20_000).step_by(clients.len()) {
        clients.iter_mut().for_each(|client| client.send_words(&script.words(&["go"])));
        clients.iter_mut().for_each(|client| assert_eq!(client.answer(), "1"));
        (first..first + clients.len()).for_each(|number| assert_eq!(listener.answer(), format!("message news {number}")));
    }
}

#[test]
fn a_script_on_all_cores_serves_blocked_clients_and_subscribers() {
    let server = start("--cores 4");
    let [mut client, mut waiter, mut listener] = [(); 3].map(|()| connect(&server));
    let script =
        Script::load(&mut client, "redis.call('rpush', 'q' .. ARGV[1], 'job') return redis.call('publish', 'news', ARGV[1])");
    listener.ask("SUBSCRIBE news");
    for queue in (0..8).map(|number| number.to_string()) {
        until(|| {
            waiter.send(&format!("BLPOP q{queue} 0"));
            until(|| client.ask("INFO clients").contains("blocked_clients:1"));
            let (answer, was_on_all_cores) = script.try_on_all_cores(&mut client, &[&queue]);
            assert_eq!(answer, "1");
            assert_eq!(waiter.answer(), format!("q{queue} job"));
            assert_eq!(listener.answer(), format!("message news {queue}"));
            was_on_all_cores
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_quick_script_that_turns_long_before_a_write_takes_effect_once_and_can_be_killed() {
    let server = start("--cores 4");
    let [mut client, mut listener, mut operator] = [(); 3].map(|()| connect(&server));
    let body = "redis.call('publish', 'news', ARGV[1]) for _ = 1, tonumber(ARGV[1]) do end return redis.call('incr', 'k' .. 0)";
    let script = Script::load(&mut client, body);
    listener.ask("SUBSCRIBE news");
    for number in 1..=5 {
        assert_eq!(script.try_on_all_cores(&mut client, &["3e6"]), (number.to_string(), false));
        assert_eq!(listener.answer(), "message news 3e6");
    }
    script.warm_up(&mut client);
    let_cores_sleep();
    client.send_words(&script.words(&["1e15"]));
    until(|| operator.ask("SCRIPT KILL") == "OK");
    assert!(client.answer().contains("Script killed by user"));
    assert_eq!(operator.ask("PUBLISH news end"), "1");
    assert_eq!([listener.answer(), listener.answer()], ["message news 1e15", "message news end"]);
}

#[test]
#[ignore = "slow"]
fn a_new_script_and_one_that_has_taken_long_hold_up_no_core() {
    let server = start("--cores 4");
    let mut client = connect(&server);
    let script = Script::load(&mut client, "redis.call('incr', 'k' .. 0) for _ = 1, 3e6 do end return 1");
    for _ in 0..2 {
        let before = on_all_cores(&mut client);
        let_cores_sleep();
        (0..16).for_each(|_| assert_eq!(script.call(&mut client, &[]), "0"));
        assert_eq!(on_all_cores(&mut client), before);
        until(|| script.try_on_all_cores(&mut client, &["long"]).1);
    }
}

#[test]
fn no_script_holds_all_cores_beside_a_memcached_client() {
    let server = start("--cores 4");
    let (mut client, mut memcached) = (connect(&server), server.connect());
    let script = Script::load(&mut client, "return redis.call('get', 'k' .. 0)");
    until(|| {
        script.warm_up(&mut client);
        let (before, start) = (on_all_cores(&mut client), Instant::now());
        memcached.send("get k\r\n");
        memcached.expect("END\r\n");
        let_cores_sleep();
        (0..20).for_each(|_| _ = script.call(&mut client, &[]));
        // After a second, that client no longer counts.
        let is_in_time = start.elapsed() < Duration::from_secs(1);
        assert!(!is_in_time || on_all_cores(&mut client) == before);
        is_in_time
    });
}
