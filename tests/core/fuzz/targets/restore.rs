//! RESTORE of any body with a right checksum. A value that it takes can be dumped and restored again, and its commands do no harm.
//!
//! Lives here: that law, and dumps of each form as seeds. Not here: the commands (`lone`).

use super::lone::Lone;

pub fn run(body: &[u8]) {
    Lone::with(1, |node| {
        if !restore(node, body) {
            return assert_eq!(node.call(&[b"EXISTS", b"k"]), b":0\r\n", "a refused dump has left a key");
        }
        let Some(own) = dump_of(node) else { return };
        let reply = node.call(&[b"RESTORE", b"twin", b"0", &own]);
        assert!(reply == b"+OK\r\n", "the node's own dump is refused: {}", reply.escape_ascii());
        node.exercise(b"k");
    });
}

/// Whether the body has become the value of `k`.
fn restore(node: &mut Lone, body: &[u8]) -> bool {
    let mut dump = [body, &12u16.to_le_bytes()].concat();
    dump.extend(CRC.checksum(&dump).to_le_bytes());
    node.call(&[b"RESTORE", b"k", b"0", &dump]) == b"+OK\r\n"
}

/// `None` if the key is absent, or its dump is too long to be kept.
fn dump_of(node: &mut Lone) -> Option<Vec<u8>> {
    let reply = node.call(&[b"DUMP", b"k"]);
    let start = reply.iter().position(|&byte| byte == b'\n')? + 1;
    let length: usize = std::str::from_utf8(&reply[1..start - 2]).ok()?.parse().ok().filter(|&length| length < 500_000)?;
    Some(reply.get(start..start + length)?.to_vec())
}

pub fn seeds() -> Vec<Vec<u8>> {
    let own = |lines: &str| {
        let dump = Lone::with(1, |node| {
            node.converse([lines.replace(';', "\r\n").as_bytes(), b"\r\n"]);
            dump_of(node).unwrap()
        });
        dump[..dump.len() - 10].to_vec()
    };
    VALUES.into_iter().map(own).chain(PACKED.map(<[u8]>::to_vec)).collect()
}

const CRC: crc::Crc<u64> = crc::Crc::<u64>::new(&crc::CRC_64_REDIS);
const VALUES: [&str; 10] = [
    "PING;SET k value",
    "PING;PFADD k a b c",
    "PING;RPUSH k a 1 -70000 b",
    "PING;SADD k a 1 2",
    "PING;HSET k a 1 b c",
    "PING;ZADD k 1 a -inf b 2.5 c",
    "PING;XADD k 1-1 a b;XADD k 1-2 a c;XADD k 2-0 d e f g;XGROUP CREATE k g 0;XREADGROUP GROUP g c COUNT 2 STREAMS k >;XDEL k 1-1",
    "PING;HSET k a 1 b c;HEXPIRE k 100 FIELDS 1 a",
    "PING;XADD k IDMP p m * a b;XADD k IDMPAUTO q * a c",
    "PING;XADD k 1-1 a b;XGROUP CREATE k g 0;XREADGROUP GROUP g c STREAMS k >;XNACK k g FAIL IDS 1 1-1",
];
/// Forms that only Redis writes: a number, an LZF string, an intset, ziplists and listpacks, and quicklists of both.
const PACKED: [&[u8]; 10] = [
    b"\x00\xc1\x39\x30",
    b"\x00\xc3\x06\x0b\x01ab\xe0\x00\x01",
    b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0",
    b"\x0d\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf2\xff",
    b"\x0c\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf2\xff",
    b"\x0e\x01\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf2\xff",
    b"\x10\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff",
    b"\x11\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff",
    b"\x14\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff",
    b"\x12\x01\x02\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff",
];

/// Seeds that are all refused would test only the first bytes.
#[test]
fn every_seed_is_a_value() {
    for body in seeds() {
        assert!(Lone::with(1, |node| restore(node, &body)), "{}", body.escape_ascii());
    }
}
