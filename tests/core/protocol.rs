//! Laws of the protocols, for any bytes at all.
//!
//! ```text
//!   1. The same steps come out however the bytes are cut.
//!   2. consumed + what is left = the input.
//!   3. Incomplete asks for more than there is, and never for more than the limits allow.
//!   4. Nothing panics, and every framing encodes every reply that it may get.
//! ```
//!
//! Inputs are requests of all doors, whole and mutated, from a seed: PROTOCOL_SEED, or the moment; PROTOCOL_ROUNDS for long runs.
//! A failure prints seed, round and input.
//!
//! Lives here: sessions alone (`support::protocol::steps`), and whole cores in `plain`. Not here: what is answered (`transcripts`).

use pbcache::arena::Arena;
use pbcache::command::{Error, Item, Reply};
use pbcache::protocol::{Options, Session, Step};
use support::protocol::inputs::{input, rounds, seed, shorten};
use support::protocol::steps::{check_cuts, encode_one, trace};
use support::random::Random;

mod plain;

#[test]
#[ignore = "slow"]
fn the_same_steps_come_out_however_the_bytes_are_cut() {
    let seed = seed();
    let rounds = rounds(3_000);
    let arena = Arena::new(64 << 20, 64 << 20, 1).expect("an arena");
    let mut random = Random(seed);
    for round in 0..rounds {
        let input = input(&mut random);
        let cuts: Vec<Vec<usize>> = vec![
            if input.len() < 3_000 { (0..input.len()).collect() } else { (0..input.len()).step_by(501).collect() },
            vec![random.below(input.len() as u64 + 1) as usize],
            sorted((0..4).map(|_| random.below(input.len() as u64 + 1) as usize).collect()),
        ];
        let result = std::panic::catch_unwind(|| check_cuts(&input, &cuts, &arena));
        if let Err(panic) = result {
            eprintln!("PROTOCOL_SEED={seed}, round {round}, input {}", shorten(&input));
            std::panic::resume_unwind(panic);
        }
    }
}

fn sorted(mut cuts: Vec<usize>) -> Vec<usize> {
    cuts.sort_unstable();
    cuts
}

#[test]
fn a_short_conversation_gives_the_same_steps_at_every_cut() {
    let arena = Arena::new(64 << 20, 64 << 20, 1).expect("an arena");
    let conversation = b"set a 1 0 5\r\nhello\r\nget a  bb ccc \r\nset \r\nincr a 1 noreply\r\n\ngets a\nset b 0 0 3 noreply\r\nab\r\nc\r\nmn\r\n\
        set c 0 0 99999999\r\nxyz";
    let whole = trace(conversation, &[], &arena);
    assert_eq!(whole.steps.len(), 13, "{:#?}", whole.steps);
    for first in 0..=conversation.len() {
        for second in first..=conversation.len() {
            assert_eq!(trace(conversation, &[first, second], &arena), whole, "cut at {first} and {second}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn short_conversations_of_the_other_doors_too() {
    let arena = Arena::new(64 << 20, 64 << 20, 1).expect("an arena");
    let meta = b"ms a 5 T0 c\r\nhello\r\nmg a v k\r\nms a 3 q q\r\nabc\r\nma Zm9v b N0\r\nms a 99999999 k\r\nxyz";
    let mut random = Random(7);
    let sizes = [(0x01, 8, 3, 5), (0x0d, 0, 3, 0), (0x77, 4, 3, 9), (0x1d, 4, 3, 2), (0x0a, 0, 0, 0), (0x11, 8, 3, 0)];
    let mut binary = Vec::new();
    for (opcode, extras, key, value) in sizes {
        binary.extend([0x80, opcode, 0, key, extras, 0, 0, 0, 0, 0, 0, extras + key + value]);
        binary.extend([0; 12]);
        binary.extend((0..extras + key + value).map(|_| random.next() as u8));
    }
    let http = b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n\r\nPUT /b?ttl=9 HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\nhi\
        POST /%63 HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nhi\r\n0\r\n\r\n\
        GET /d HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabcDELETE /e HTTP/1.0\r\n\r\nGET /f";
    let resp =
        b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*3\r\n$4\r\nmset\r\n$1\r\na\r\n$2\r\nhi\r\n*3\r\n$3\r\nDEL\r\n$1\r\na\r\n$1\r\nb\r\n\
        PING\r\n*3\r\n$3\r\nFOO\r\n$1\r\na\r\n$2\r\nbc\r\nDEL a \"b\"\r\n*0\r\n*2\r\n$4\r\nECHO\r\n$x\r\n";
    for (conversation, steps) in [(&meta[..], 7), (&binary, 8), (http, 9), (resp, 11)] {
        let whole = trace(conversation, &[], &arena);
        assert_eq!(whole.steps.len(), steps, "{:#?}", whole.steps);
        for first in 0..=conversation.len() {
            for second in first..=conversation.len() {
                assert_eq!(trace(conversation, &[first, second], &arena), whole, "cut at {first} and {second}");
            }
        }
    }
}

#[test]
fn a_long_line_in_small_pieces_is_scanned_once() {
    let mut session = Session::new(Options::default());
    let mut line = b"get".to_vec();
    line.extend(b" key".repeat(250_000));
    let started = std::time::Instant::now();
    // A million bytes, ten at a time: scanning from the front each time would be 50 GB.
    for end in (10..line.len()).step_by(10) {
        assert!(matches!(session.step(&line[..end]), Step::Incomplete { needed } if needed == end + 1));
    }
    assert!(started.elapsed().as_secs() < 5);
    line.extend(b"\r\n");
    let mut rest = &line[..];
    let mut count = 0;
    while !rest.is_empty() {
        let Step::Command { consumed, .. } = session.step(rest) else { panic!("a key") };
        rest = &rest[consumed..];
        count += 1;
    }
    assert_eq!(count, 250_000);
}

#[test]
fn no_reply_is_written_where_none_is_wanted() {
    for line in [
        &b"set k 0 0 1 noreply\r\n1\r\n"[..],
        b"cas k 0 0 1 1 noreply\r\n1\r\n",
        b"delete k noreply\r\n",
        b"delete k 0 noreply\r\n",
        b"incr k 1 noreply\r\n",
        b"touch k 1 noreply\r\n",
    ] {
        let mut session = Session::new(Options::default());
        let Step::Command { framing, command, consumed } = session.step(line) else { panic!("a command") };
        assert_eq!(consumed, line.len());
        for reply in [Reply::NotFound, Reply::Stored(Item::with_cas(1)), Reply::Error(Error::OutOfMemory), Reply::Deleted] {
            assert_eq!(encode_one(&framing, command.key.bytes, &reply), 0);
        }
    }
}
