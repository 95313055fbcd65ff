//! Random commands on the keys of several cores get the answers of one core: alone, in transactions and in scripts.
//!
//! Lives here: the commands, and the comparison of locked engines and of copies with one core. Not here: their place in the order
//! (`histories`), long scripts (`multi_core`).

use std::collections::BTreeSet;

use support::random::Random;
use support::redis::Redis;

use super::multi_core::statistic;
use super::start;
use crate::disk::folder::Site;

/// Runs each of its arguments as a command, whose words have commas between them. `many` stands for enough words to make a
/// collection large.
const RUN_ALL: &str = "local answers = {} for _, command in ipairs(ARGV) do local words = {} \
                       for word in command:gmatch('[^,]+') do \
                       if word == 'many' then for n = 1, 600 do words[#words + 1] = n .. '.0000001' end \
                       else words[#words + 1] = word end end \
                       answers[#answers + 1] = redis.pcall(unpack(words)) end return answers";

/// The body of a script that runs its arguments as `RUN_ALL` does, but calls these commands by their literal names.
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

fn draw_command(random: &mut Random, keys_count: u64) -> String {
    let forms = "set,A,1 incr,A get,A del,A del,A,B rename,A,B copy,A,B rpush,A,x,y lpop,A rpoplpush,A,B lrange,A,0,-1 hset,A,f,1 \
                 hgetall,A zadd,A,1,m zunionstore,A,2,A,B pexpireat,A,4000000000000 pexpiretime,A pexpireat,A,1 exists,A,B type,A \
                 dbsize publish,A,x sort,A,by,nosort,get,k1 select,1 select,0";
    let [one, other] = [(); 2].map(|()| format!("k{}", random.below(keys_count)));
    random.pick(&forms.split(' ').collect::<Vec<_>>()).replace('A', &one).replace('B', &other)
}

/// A command that fills a key, or one on several keys.
fn draw_wide_command(random: &mut Random) -> String {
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

/// Any command on keys that needs neither another database nor the control plane.
fn draw_on_keys(random: &mut Random) -> String {
    let command = match random.below(10) {
        0 => format!("rename,l{},l{}", 1 + random.below(4), 1 + random.below(4)),
        1..4 => draw_command(random, 5),
        _ => draw_wide_command(random),
    };
    if command.starts_with("select") || command == "dbsize" { draw_on_keys(random) } else { command }
}

/// Gives `compare` the clients of a node with one core, and of three with four: bare, with a log, and one that works on copies.
fn with_nodes(compare: impl FnOnce(&mut [Redis; 4])) {
    let site = Site::new();
    let logged = site.start("--cores 4 --durability everysec");
    let [alone, bare, copying] = ["--cores 1", "--cores 4", "--cores 4 --crossing read"].map(start);
    compare(&mut [&alone, &bare, &logged.server, &copying].map(|server| server.redis()));
}

#[track_caller]
fn assert_alike(answers: &[String; 4], commands: &[String]) {
    assert_eq!(answers[1..], [&answers[0][..]; 3], "{commands:?}");
}

#[test]
#[ignore = "slow"]
fn a_script_that_computes_command_names_answers_as_on_one_core() {
    with_nodes(|clients| {
        for seed in 0..300 {
            let (mut random, (commands_count, keys_count)) = (Random(seed), if seed % 10 == 0 { (400, 300) } else { (20, 6) });
            let draw = |_| if seed % 2 == 0 { draw_command(&mut random, keys_count) } else { draw_wide_command(&mut random) };
            let commands: Vec<String> = (0..commands_count).map(draw).collect();
            let words: Vec<&str> = ["EVAL", RUN_ALL, "0"].into_iter().chain(commands.iter().map(String::as_str)).collect();
            let run = |client: &mut Redis| client.call(&words) + &client.ask("KEYS *; SELECT 1; KEYS *; SELECT 0");
            assert_alike(&clients.each_mut().map(run), &commands);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_script_that_builds_key_names_answers_as_on_one_core() {
    let mut random = Random(37);
    let commands: Vec<String> = (0..2000).map(|_| draw_on_keys(&mut random)).collect();
    let script = runner_of(&commands);
    with_nodes(|clients| {
        for commands in commands.chunks(10) {
            // After a write, a slow script stays where it is.
            let words: Vec<&str> =
                ["EVAL", &script, "0", "incr,runs"].into_iter().chain(commands.iter().map(String::as_str)).collect();
            assert_alike(&clients.each_mut().map(|client| client.call(&words)), commands);
        }
        let has_locked = clients.each_mut().map(|client| statistic(client, "script_calls_without_copies") > 0);
        assert_eq!(has_locked, [false, true, true, false]);
    });
}

#[test]
#[ignore = "slow"]
fn commands_and_transactions_answer_as_on_one_core() {
    let many: String = (1..=600).map(|number| format!("{number}.0000001 ")).collect();
    with_nodes(|clients| {
        for seed in 0..600 {
            let mut random = Random(seed);
            let commands: Vec<String> =
                (0..8).map(|_| draw_on_keys(&mut random).replace("many", many.trim_end()).replace(',', " ")).collect();
            let line = match commands.join("; ") {
                line if seed % 3 == 0 => line,
                line if seed % 3 == 1 => format!("MULTI; {line}; EXEC"),
                line => format!("WATCH w1 w2 w3; SET w{} 1; DEL w1; MULTI; {line}; EXEC", 1 + random.below(8)),
            };
            assert_alike(&clients.each_mut().map(|client| client.ask(&line)), &commands);
        }
    });
}
