//! Scripts on several cores whose commands run on the engines of sleeping cores, without copies.
//!
//! Lives here: their answers beside those of one core, and their keys meanwhile. Not here: their place in the order (`histories`).

use std::time::Duration;

use support::random::Random;
use support::redis::Redis;
use support::wait::until;

use super::{connect, start};
use crate::disk::folder::Site;

/// Runs each of its arguments as a command, whose words have commas between them. `many` stands for enough words to make a
/// collection large.
const RUN_ALL: &str = "local answers = {} for _, command in ipairs(ARGV) do local words = {} \
                       for word in command:gmatch('[^,]+') do \
                       if word == 'many' then for n = 1, 600 do words[#words + 1] = n .. '.0000001' end \
                       else words[#words + 1] = word end end \
                       answers[#answers + 1] = redis.pcall(unpack(words)) end return answers";

pub(super) fn statistic(client: &mut Redis, name: &str) -> u64 {
    let info = client.ask("INFO stats");
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap().parse().unwrap()
}

fn calls_in_place(client: &mut Redis) -> u64 {
    statistic(client, "script_calls_without_copies")
}

pub(super) fn draw_command(random: &mut Random, keys_count: u64) -> String {
    let forms = "set,A,1 incr,A get,A del,A del,A,B rename,A,B copy,A,B rpush,A,x,y lpop,A rpoplpush,A,B lrange,A,0,-1 hset,A,f,1 \
                 hgetall,A zadd,A,1,m zunionstore,A,2,A,B pexpireat,A,4000000000000 pexpiretime,A pexpireat,A,1 exists,A,B type,A \
                 dbsize publish,A,x sort,A,by,nosort,get,k1 select,1 select,0";
    let [one, other] = [(); 2].map(|()| format!("k{}", random.below(keys_count)));
    random.pick(&forms.split(' ').collect::<Vec<_>>()).replace('A', &one).replace('B', &other)
}

#[test]
#[ignore = "slow"]
fn a_script_answers_alike_in_place_on_copies_and_on_one_core() {
    let site = Site::new();
    let logged = site.start("--cores 4 --durability everysec");
    let servers = ["--cores 1", "--cores 4"].map(start);
    let mut clients = [&servers[0], &servers[1], &logged.server].map(connect);
    for seed in 0..300 {
        // Every tenth script has more keys than run in place.
        let (mut random, (commands_count, keys_count)) = (Random(seed), if seed % 10 == 0 { (400, 300) } else { (20, 6) });
        let commands: Vec<String> = (0..commands_count).map(|_| draw_command(&mut random, keys_count)).collect();
        let words: Vec<&str> = ["EVAL", RUN_ALL, "0"].into_iter().chain(commands.iter().map(String::as_str)).collect();
        let answers = clients.each_mut().map(|client| client.call(&words) + &client.ask("KEYS *; SELECT 1; KEYS *; SELECT 0"));
        assert_eq!(answers[1..], [&answers[0][..]; 2], "seed {seed}: {commands:?}");
    }
    // A log must get a script as a whole.
    assert_eq!(clients.each_mut().map(|client| calls_in_place(client) > 0), [false, true, false]);
}

/// A command that fills a key, or one on several keys.
pub(super) fn draw_wide_command(random: &mut Random) -> String {
    let forms = "rpush,lA,x,y rpush,lA,many lmove,lA,lB,left,right rpoplpush,lA,lB rpoplpush,lA,sB lmpop,2,lA,lB,left,count,300 \
                 sort,lA,alpha,limit,0,9,store,lB lrange,lA,-3,-1 copy,lA,lB,replace del,lA,sB,zC unlink,kA,pB,xC \
                 sadd,sA,B,C sadd,sA,many smove,sA,sB,C smove,sA,sB,7.0000001 sunionstore,sA,sB,sC sdiffstore,sA,sB,sC \
                 sintercard,2,sA,sB zadd,zA,many zadd,zA,B,C zunionstore,zA,2,zB,sC zinterstore,zA,2,zB,zC zmpop,2,zA,zB,min \
                 zrangestore,zA,zB,0,200 zrange,zA,0,3,withscores mset,kA,B,kB,C msetnx,kA,xy,kB,yz mget,kA,kB,lC lcs,kA,kB \
                 msetex,2,kA,a,kB,b,pxat,4000000000000 pexpiretime,kA bitop,xor,kA,kB,kC pfadd,pA,many,B pfmerge,pA,pB,pC \
                 pfcount,pA,pB xadd,xA,B-*,f,v xread,count,2,streams,xA,xB,0,0 exists,lA,sB,zC touch,kA,kB";
    let form = random.pick(&forms.split(' ').collect::<Vec<_>>()).to_string();
    ['A', 'B', 'C'].iter().fold(form, |form, letter| form.replace(*letter, &(1 + random.below(4)).to_string()))
}

#[test]
#[ignore = "slow"]
fn commands_on_the_keys_of_several_cores_run_in_place_and_answer_as_on_one_core() {
    let servers = ["--cores 1", "--cores 4"].map(start);
    let mut clients = servers.each_ref().map(connect);
    let (mut whole_count, commands_count) = (0, 15);
    for seed in 0..400 {
        let (mut random, before) = (Random(seed), calls_in_place(&mut clients[1]));
        let commands: Vec<String> = (0..commands_count).map(|_| draw_wide_command(&mut random)).collect();
        let words: Vec<&str> = ["EVAL", RUN_ALL, "0"].into_iter().chain(commands.iter().map(String::as_str)).collect();
        let [alone, spread] = clients.each_mut().map(|client| client.call(&words));
        assert_eq!(spread, alone, "seed {seed}: {commands:?}");
        whole_count += u64::from(calls_in_place(&mut clients[1]) == before + commands_count);
    }
    assert!(whole_count > 0);
}

/// Symptom: the first request after 200 ms of silence took 15 ms for each core that it needed. Cause: an idle core slept in glommio,
/// where its engine was out of reach, and Linux delayed the signal that woke it. Cure: it sleeps in its own io_uring.
#[test]
fn a_script_needs_no_message_to_cores_that_have_long_been_idle() {
    let server = start("--cores 4");
    let mut client = connect(&server);
    until(|| {
        let before = calls_in_place(&mut client);
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(client.call(&["EVAL", "for n = 1, 20 do redis.call('get', 'k' .. n) end return 1", "0"]), "1");
        calls_in_place(&mut client) == before + 20
    });
}

#[test]
fn no_client_of_any_protocol_sees_a_write_in_place_before_the_end_of_its_script() {
    let server = start("--cores 4");
    let [mut scripting, mut reader, mut operator] = [(); 3].map(|()| connect(&server));
    let script = "redis.call('set', 'k' .. 0, 'early') while redis.call('pubsub', 'numpat') == 0 do end \
                  return redis.call('append', 'k' .. 0, '+late')";
    until(|| {
        let before = calls_in_place(&mut operator);
        scripting.send_words(&["EVAL", script, "0"]);
        std::thread::sleep(Duration::from_millis(100));
        let (is_in_place, mut other) = (calls_in_place(&mut operator) > before, server.connect());
        if is_in_place {
            reader.send("GET k0");
            other.send("get k0\r\n");
            std::thread::sleep(Duration::from_millis(100));
        }
        operator.ask("PSUBSCRIBE go");
        assert_eq!(scripting.answer(), "10");
        operator.ask("PUNSUBSCRIBE");
        if is_in_place {
            assert_eq!(reader.answer(), "early+late");
            other.expect("VALUE k0 0 10\r\nearly+late\r\nEND\r\n");
        }
        is_in_place
    });
}
