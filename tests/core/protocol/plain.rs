//! Plain gets and sets take a short way. The law: replies, counters and items are those of the general way.
//!
//! Two nodes get the same bytes in the same pieces at the same times. On one an observer is on, so every request goes the general way.
//!
//! Lives here: this comparison, and streams over few keys. Not here: whether the general way is right (`transcripts`).

use pbcache::buffer::Buffer;
use pbcache::engine::{self, Cursor, Engine};
use pbcache::runtime::connection::Flow;
use pbcache::runtime::core::Core;
use pbcache::time::Timestamp;
use support::bare;
use support::protocol::inputs::{input, rounds, seed, shorten};
use support::random::Random;

#[test]
fn plain_requests_have_the_effects_of_any_request() {
    compare(seed());
}

fn compare(seed: u64) {
    let random = &mut Random(seed);
    for (cores, cas_disabled, item_bytes_max) in [(1, false, 1 << 20), (3, false, 1 << 20), (2, true, 1024)] {
        let mut nodes = [false, true].map(|is_observed| node(cores, is_observed, cas_disabled, item_bytes_max));
        let mut now = Timestamp::from_seconds(1_800_000_000);
        for round in 0..rounds(200) {
            now = now.plus_ms(random.pick(&[0, 1, 300, 700]));
            let flush_at = random.one_in(100).then(|| now.plus_ms(500));
            for core in nodes.iter_mut().flatten() {
                core.context.now = now;
                flush_at.into_iter().for_each(|at| core.context.shard.engine.flush(at));
            }
            let stream = if random.one_in(6) { input(random) } else { stream(random) };
            let piece_bytes = random.pick(&[7, 100, 1000, usize::MAX, usize::MAX]).max(stream.len() / 200);
            let [short, general] = nodes.each_mut().map(|node| converse(node, &stream, piece_bytes));
            assert!(short == general, "replies: seed {seed}, round {round}, input {}", shorten(&stream));
            let [short, general] = nodes.each_mut().map(|node| node.iter_mut().flat_map(state).collect::<Vec<_>>());
            short.iter().zip(&general).for_each(|(short, general)| assert_eq!(short, general, "seed {seed}, round {round}"));
        }
        let counters = nodes[0][0].context.shard.counters;
        assert!(counters.get_hits > 50 && counters.get_misses > 50 && counters.cmd_set > 50, "{counters:?}");
    }
}

fn node(cores: u16, is_observed: bool, cas_disabled: bool, item_bytes_max: u32) -> Vec<Core> {
    let mut node = bare::cores(cores, 64 << 20);
    for (core, Core { context, .. }) in (0..).zip(&mut node) {
        let options = engine::Options { item_bytes_max, core, cores, eviction_disabled: false, replication: None };
        context.shard.engine = Engine::with_secret(options, context.arena.clone(), [7, 0x9e37_79b9_7f4a_7c15]);
        context.shard.engine.serve(pbcache::types::built_in());
        context.shard.observer.ask_writers(is_observed);
        context.protocol.registry = pbcache::types::built_in();
        (context.protocol.cas_disabled, context.protocol.item_bytes_max) = (cas_disabled, item_bytes_max);
        context.commands = pbcache::observe::commands::Commands::new(1000);
    }
    node
}

/// All replies to a stream, and what the connection wants at its end. No control plane answers.
fn converse(node: &mut [Core], stream: &[u8], piece_bytes: usize) -> (Vec<u8>, Flow) {
    let id = node[0].open(None, Vec::new(), None);
    let (mut output, mut flow) = (Buffer::default(), Flow::Read);
    for mut piece in stream.chunks(piece_bytes) {
        for _ in 0..100 {
            flow = node[0].receive(id, std::mem::take(&mut piece), &mut output);
            (0..4).for_each(|_| bare::turn(node, id, &mut output));
            if flow != Flow::Blocked || node[0].connections[id as usize].waits_for_control() {
                break;
            }
        }
    }
    node[0].close(id);
    (output.flatten(), flow)
}

/// The counters and items of a core.
fn state(Core { context, .. }: &mut Core) -> Vec<(String, Vec<u8>)> {
    context.latency.end_turn(0);
    let (kinds, engine) = (context.latency.kinds.map(|kind| kind.count()), &mut context.shard.engine);
    engine.verify();
    let counters = (context.shard.counters, context.commands.list(), kinds, engine.statistics());
    let (mut state, mut cursor) = (vec![(format!("{counters:?}"), Vec::new())], Some(Cursor::default()));
    while let Some(at) = cursor {
        cursor = engine.walk(at, context.now, 1000, &mut |entry| {
            state.push((format!("{} {:?}", entry.key.escape_ascii(), entry.item), entry.item.value.to_vec()));
        });
    }
    state
}

/// Requests of one protocol, most of them plain; now and then one byte is wrong.
fn stream(random: &mut Random) -> Vec<u8> {
    let (protocol, mut stream) = (random.below(4), Vec::new());
    for _ in 0..=random.below(80) {
        let kind = usize::from(random.one_in(12));
        let mut request = match protocol {
            0 => line(random.pick(TEXT[kind]), random),
            1 => line(random.pick(META[kind]), random),
            2 => array(random.pick(RESP[kind]), random),
            _ => packet(random.pick(OPCODES[kind]), random),
        };
        if random.one_in(50) {
            let at = random.below(request.len() as u64) as usize;
            request[at] = random.pick(b" \r\n\t\x00\x0809-+vO$*");
        }
        stream.extend(request);
    }
    stream
}

/// `@` is a key, `%` a number, `#` the length of the value that follows the line.
fn line(form: &str, random: &mut Random) -> Vec<u8> {
    let value = value(random);
    let fill = |letter| match letter {
        '@' => key(random),
        '%' if random.one_in(2) => "0".into(),
        '%' => random.pick(&["1", "2", "60", "007", "2592001", "1900000000", "4294967295", "4294967296"]).into(),
        '#' => value.len().to_string(),
        letter => letter.into(),
    };
    let line: String = form.chars().map(fill).collect();
    if form.contains('#') { format!("{line}\r\n{value}\r\n") } else { format!("{line}\r\n") }.into_bytes()
}

fn array(form: &str, random: &mut Random) -> Vec<u8> {
    let mut array = format!("*{}\r\n", form.split(' ').count());
    for word in form.split(' ') {
        let word = word.replace('@', &key(random)).replace('#', &value(random));
        array += &format!("${}\r\n{word}\r\n", word.len());
    }
    array.into_bytes()
}

fn packet(opcode: u8, random: &mut Random) -> Vec<u8> {
    let (key, extras) = (key(random), vec![0, 0, 0, random.below(3) as u8, 0, 0, 0, random.pick(&[0, 1, 60])]);
    let (extras, value) = if matches!(opcode, 0x01 | 0x02 | 0x11) { (extras, value(random)) } else { Default::default() };
    let mut packet = vec![0x80, opcode, (key.len() >> 8) as u8, key.len() as u8, extras.len() as u8, 0, 0, 0];
    packet.extend(((extras.len() + key.len() + value.len()) as u32).to_be_bytes());
    packet.extend((random.next() as u32).to_be_bytes());
    packet.extend(u64::from(random.one_in(30)).to_be_bytes());
    [packet, extras, key.into_bytes(), value.into_bytes()].concat()
}

fn key(random: &mut Random) -> String {
    match random.below(60) {
        0 => "k".repeat(random.pick(&[0, 250, 251, 300, 2048, 2049])),
        1..4 => random.pick(&["\0\x01a", "\0", "a\tb", "noreply"]).into(),
        _ => format!("{}{}", random.pick(&["a", "{tag}key:", "key:000000000000:"]), random.below(8)),
    }
}

fn value(random: &mut Random) -> String {
    let lengths: &[usize] = if random.one_in(8) { &[0, 962, 963, 964, 3000, 9999, 16_384, 16_385] } else { &[5, 5, 5, 6] };
    random.below(10).to_string().repeat(random.pick(lengths))
}

/// Of each protocol the plain requests, and others.
const TEXT: [&[&str]; 2] = [
    &[
        "get @",
        "get @",
        "gets @",
        "get @ @  @ @ ",
        "gets @ @ @ @ @ @ @ @ @",
        "set @ % % #",
        "set @ 0 0 #",
        "set @ % 0 # noreply",
    ],
    &["delete @", "gat % @ @ @ @", "touch @ %", "append @ 0 0 #", "set @ 0 -1 #", "set @ 0 0 # x", "mg @ v", "get"],
];
const META: [&[&str]; 2] = [
    &["mg @", "mg @ v", "mg @ k v q", "mg @ s t c f v O%", "ms @ #", "ms @ # T% F% c", "ms @ # MS q", "ms @ # k O"],
    &[
        "md @ I",
        "mg @ h l",
        "mg @ v v",
        "mg @ N30",
        "ms @ # E9",
        "ms @ # ME",
        "ms @ # s",
        "mg @ O012345678901234567890123456789%",
    ],
];
const RESP: [&[&str]; 2] = [
    &[
        "GET @",
        "get @",
        "SET @ #",
        "set @ #",
        "MGET @",
        "mget @ @ @ @ @ @ @ @ @ @ @",
        "MSET @ # @ #",
        "mset @ # @ # @ # @ # @ #",
    ],
    &[
        "DEL @ @ @",
        "SET @ # PX 1500",
        "SETEX @ 60 #",
        "LPUSH @ a",
        "SELECT 0",
        "INCR @",
        "MGET",
        "MSET @ #",
        "MSET @ # @ # @",
        "SELECT 1",
        "HELLO 3",
        "CLIENT REPLY SKIP",
        "MULTI",
    ],
];
const OPCODES: [&[u8]; 2] = [&[0x00, 0x09, 0x0c, 0x0d, 0x01, 0x11], &[0x02, 0x04]];
