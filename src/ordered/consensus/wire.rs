//! Encodes and decodes the messages between the ordered keyspaces of two nodes. A link delivers them in order, or breaks.
//!
//! ```text
//!   message = | length 4 | kind 1 | group 1 | fields of the kind |
//! ```
//!
//! A reader skips unknown kinds, and any bytes after the fields that it knows.
//!
//! Lives here: the messages and their encoding. Not here: entries and snapshots (`codec`), the body of a request
//! (`state_machine::request`), sockets (`runtime`).

use bytes::Bytes;
use raft::eraftpb::{self, MessageType};

use super::codec::{self, Put, position, sized};
use super::group::Lineage;
use crate::peer::frame::{FrameError, Reader};

/// One message. The number of its group is passed separately.
pub(in crate::ordered) enum Message<'a> {
    Beacon(Beacon),
    Raft(Lineage, eraftpb::Message),
    Request(Request<'a>),
    Answer {
        reign: Reign,
        origin: u64,
        number: u64,
        answer: &'a [u8],
    },
    /// The leader has skipped requests, and the origin must send them again.
    Again,
    /// As `Again`, because the leader does not know a script of a request with `can_add_texts`.
    NeedsTexts,
    /// The origin has the replies to all requests below `floor`.
    Done {
        origin: u64,
        floor: u64,
    },
    /// A replica hears from no leader, and asks whether it is still a member of the group.
    Stray {
        voter: u64,
    },
    /// The receiver is not a member, as of this term and index.
    Evicted {
        lineage: Lineage,
        term: u64,
        index: u64,
    },
    /// This member has dropped entries that it had acknowledged.
    Emptied {
        voter: u64,
    },
    /// A part of a long message: see `snapshot_transfer`.
    Piece {
        is_last: bool,
        bytes: &'a [u8],
    },
    PieceTaken,
}

/// The status that a node sends to all others ten times a second, and at every change. Each mask has one bit for each group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::ordered) struct Beacon {
    pub voter: u64,
    /// The digest of the node's `Places`.
    pub places: u64,
    pub held: u64,
    /// Groups that have served requests, as far as the node knows.
    pub founded: u64,
    /// Groups that the node leads, and for which it accepts requests.
    pub served: u64,
    /// The served groups whose members are their assigned hosts.
    pub settled: u64,
    /// The node accepts no more data.
    pub is_full: bool,
    /// The node should not lead.
    pub is_stopping: bool,
    /// The node's disk has failed, so it hosts no group.
    pub is_halted: bool,
    /// As a leader, the node sends `NeedsTexts`. An earlier release would answer `NOSCRIPT`.
    pub asks_for_texts: bool,
}

/// One term of one leader.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::ordered) struct Reign {
    pub lineage: Lineage,
    pub term: u64,
}

/// A request from an origin to the leader.
#[derive(Clone, Copy)]
pub(in crate::ordered) struct Request<'a> {
    /// Identifies one run of the sending node's process.
    pub origin: u64,
    /// The sequence number among the origin's requests to this group, from 1.
    pub number: u64,
    /// The origin waits for no request below this number.
    pub floor: u64,
    /// Equal for the requests of one connection.
    pub client: u32,
    /// The reply need not wait for a quorum.
    pub is_hasty: bool,
    pub body: &'a [u8],
    /// The body names scripts by their SHAs, and the origin has their texts.
    pub can_add_texts: bool,
}

impl<'a> Message<'a> {
    pub fn write(&self, group: u8, output: &mut Vec<u8>) {
        output.put_with_length(|output| {
            let mut begin = |kind: u8, numbers: &[u64]| {
                output.extend_from_slice(&[kind, group]);
                output.put_u64s(numbers);
            };
            match *self {
                Self::Beacon(beacon @ Beacon { voter, places, held, founded, served, settled, .. }) => {
                    begin(BEACON, &[voter, places, held, founded, served, settled]);
                    output.extend_from_slice(&[beacon.is_full, beacon.is_stopping, beacon.is_halted].map(u8::from));
                    output.extend(beacon.asks_for_texts.then_some(1));
                }
                Self::Raft(lineage, ref message) => {
                    begin(RAFT, &[lineage.0]);
                    write_raft(message, output);
                    if message.msg_type == MessageType::MsgSnapshot {
                        output.extend_from_slice(&message.get_snapshot().data);
                    }
                }
                Self::Request(Request { origin, number, floor, client, is_hasty, body, can_add_texts }) => {
                    begin(REQUEST, &[origin, number, floor]);
                    output.extend_from_slice(&client.to_le_bytes());
                    output.push(is_hasty.into());
                    output.put_sized(body);
                    output.extend(can_add_texts.then_some(1));
                }
                Self::Answer { reign, origin, number, answer } => {
                    begin(ANSWER, &[reign.lineage.0, reign.term, origin, number]);
                    output.put_sized(answer);
                }
                Self::Again => begin(AGAIN, &[]),
                Self::NeedsTexts => begin(NEEDS_TEXTS, &[]),
                Self::Done { origin, floor } => begin(DONE, &[origin, floor]),
                Self::Stray { voter } => begin(STRAY, &[voter]),
                Self::Evicted { lineage, term, index } => begin(EVICTED, &[lineage.0, term, index]),
                Self::Emptied { voter } => begin(EMPTIED, &[voter]),
                Self::Piece { is_last, bytes } => {
                    begin(PIECE, &[is_last.into()]);
                    output.put_sized(bytes);
                }
                Self::PieceTaken => begin(PIECE_TAKEN, &[]),
            }
        });
    }

    /// Reads the group and the message from the bytes after the length prefix. Returns `None` for a kind of a later release.
    pub fn read(bytes: &'a [u8]) -> Result<Option<(u8, Self)>, FrameError> {
        Self::read_in(bytes, None)
    }

    /// As `read`, without a copy of a snapshot's data.
    pub fn read_shared(bytes: &'a Bytes) -> Result<Option<(u8, Self)>, FrameError> {
        Self::read_in(bytes, Some(bytes))
    }

    fn read_in(bytes: &'a [u8], owner: Option<&Bytes>) -> Result<Option<(u8, Self)>, FrameError> {
        let reader = &mut Reader(bytes);
        let (kind, group) = (reader.u8()?, reader.u8()?);
        let message = match kind {
            BEACON => Self::Beacon(Beacon {
                voter: reader.u64()?,
                places: reader.u64()?,
                held: reader.u64()?,
                founded: reader.u64()?,
                served: reader.u64()?,
                settled: reader.u64()?,
                is_full: reader.u8()? != 0,
                is_stopping: reader.u8()? != 0,
                is_halted: reader.u8()? != 0,
                asks_for_texts: reader.0.starts_with(&[1]),
            }),
            RAFT => Self::Raft(Lineage(reader.u64()?), read_raft(reader, owner)?),
            REQUEST => Self::Request(Request {
                origin: reader.u64()?,
                number: position(reader)?,
                floor: position(reader)?,
                client: reader.u32()?,
                is_hasty: reader.u8()? != 0,
                body: sized(reader)?,
                can_add_texts: reader.0.starts_with(&[1]),
            }),
            ANSWER => Self::Answer {
                reign: Reign { lineage: Lineage(reader.u64()?), term: reader.u64()? },
                origin: reader.u64()?,
                number: reader.u64()?,
                answer: sized(reader)?,
            },
            AGAIN => Self::Again,
            NEEDS_TEXTS => Self::NeedsTexts,
            DONE => Self::Done { origin: reader.u64()?, floor: position(reader)? },
            STRAY => Self::Stray { voter: reader.u64()? },
            EVICTED => Self::Evicted { lineage: Lineage(reader.u64()?), term: position(reader)?, index: position(reader)? },
            EMPTIED => Self::Emptied { voter: reader.u64()? },
            PIECE => Self::Piece { is_last: reader.u64()? != 0, bytes: sized(reader)? },
            PIECE_TAKEN => Self::PieceTaken,
            _ => return Ok(None),
        };
        Ok(Some((group, message)))
    }
}

/// Takes one whole message from the front of `bytes`, and returns it without its length prefix.
pub(in crate::ordered) fn split_off<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut reader = Reader(bytes);
    let message = sized(&mut reader).ok()?;
    *bytes = reader.0;
    Some(message)
}

/// Returns the group of an encoded Raft message or request. `None` for other kinds, such as a reply, which touches only the
/// origin's queue.
pub(super) fn group_in(bytes: &[u8]) -> Option<u8> {
    if let [RAFT | REQUEST, group, ..] = bytes { Some(*group) } else { None }
}

/// Returns the request in an encoded message. Other kinds are not decoded.
pub(super) fn request_in(bytes: &[u8]) -> Option<Request<'_>> {
    let Some((_, Message::Request(request))) = bytes.starts_with(&[REQUEST]).then(|| Message::read(bytes))?.ok()? else {
        return None;
    };
    Some(request)
}

/// Returns a message with a snapshot up to the snapshot's data, and without its length prefix.
pub(super) fn snapshot_head(group: u8, lineage: Lineage, message: &eraftpb::Message) -> Vec<u8> {
    let mut head = vec![RAFT, group];
    head.put_u64s(&[lineage.0]);
    write_raft(message, &mut head);
    head
}

/// Writes all of a message but the data of its snapshot.
fn write_raft(message: &eraftpb::Message, output: &mut Vec<u8>) {
    let eraftpb::Message { from, to, term, log_term, index, commit, commit_term, reject_hint, request_snapshot, .. } = *message;
    let kind = RAFT_KINDS.iter().position(|kind| *kind == message.msg_type).unwrap_or(RAFT_KINDS.len());
    output.extend_from_slice(&[kind as u8, message.reject.into()]);
    output.put_u64s(&[from, to, term, log_term, index, commit, commit_term, reject_hint, request_snapshot]);
    output.put_sized(&message.context);
    match message.msg_type {
        MessageType::MsgAppend => codec::put_entries(message.entries.iter(), output),
        MessageType::MsgSnapshot => codec::put_snapshot_head(message.get_snapshot(), output),
        _ => {}
    }
}

fn read_raft(reader: &mut Reader<'_>, owner: Option<&Bytes>) -> Result<eraftpb::Message, FrameError> {
    let mut message = eraftpb::Message {
        msg_type: *RAFT_KINDS.get(usize::from(reader.u8()?)).ok_or(FrameError("a message that Raft does not send"))?,
        reject: reader.u8()? != 0,
        from: reader.u64()?,
        to: reader.u64()?,
        term: position(reader)?,
        log_term: position(reader)?,
        index: position(reader)?,
        commit: position(reader)?,
        commit_term: position(reader)?,
        reject_hint: position(reader)?,
        request_snapshot: position(reader)?,
        context: Bytes::copy_from_slice(sized(reader)?),
        ..eraftpb::Message::default()
    };
    match message.msg_type {
        MessageType::MsgAppend => message.entries = codec::entries(reader, message.index)?.into(),
        MessageType::MsgSnapshot => message.set_snapshot(codec::snapshot(reader, owner)?),
        _ => {}
    }
    Ok(message)
}

const BEACON: u8 = 1;
const RAFT: u8 = 2;
const REQUEST: u8 = 3;
const ANSWER: u8 = 4;
const AGAIN: u8 = 5;
const DONE: u8 = 6;
const STRAY: u8 = 7;
const EVICTED: u8 = 8;
const EMPTIED: u8 = 9;
const PIECE: u8 = 10;
const PIECE_TAKEN: u8 = 11;
const NEEDS_TEXTS: u8 = 12;

/// The index of each kind is its number on the wire.
const RAFT_KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
];

#[cfg(test)]
mod tests {
    use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType};

    use super::*;

    /// Encodes fields: a number takes 1 byte, or 4 after `d`, or 8 after `q`. Other text stands for itself.
    fn bytes_of(fields: &str) -> Vec<u8> {
        let field = |field: &str| match (field.parse::<u8>(), field.split_at(1), field[1..].parse::<u64>()) {
            (Ok(byte), ..) => vec![byte],
            (_, ("d", _), Ok(number)) => number.to_le_bytes()[..4].to_vec(),
            (_, ("q", _), Ok(number)) => number.to_le_bytes().to_vec(),
            _ => field.into(),
        };
        fields.split(' ').flat_map(field).collect()
    }

    /// Works like `check_bytes`, for a message without an optional field: no shorter prefix decodes.
    fn check(message: &Message<'_>, fields: &str) {
        check_bytes(message, fields);
        let bytes = bytes_of(fields);
        assert!((0..bytes.len()).all(|length| Message::read(&bytes[..length]).is_err()), "{fields}");
    }

    /// Checks that the message encodes to these bytes, and decodes from them even with trailing bytes.
    fn check_bytes(message: &Message<'_>, fields: &str) {
        let (bytes, mut framed) = (bytes_of(fields), Vec::new());
        framed.put_sized(&bytes);
        let longer = [&bytes[..], b"later"].concat();
        let (group, read) = Message::read(&longer).unwrap().unwrap();
        for (group, message) in [(63, message), (group, &read)] {
            let mut written = Vec::new();
            message.write(group, &mut written);
            assert_eq!(written, framed, "{fields}");
        }
    }

    #[test]
    fn messages_have_the_bytes_of_format_1() {
        let beacon = Beacon { voter: 1, places: 2, held: 3, founded: 4, served: 5, settled: 6, ..Beacon::default() };
        check(&Message::Beacon(Beacon { is_full: true, ..beacon }), "1 63 q1 q2 q3 q4 q5 q6 1 0 0");
        check(&Message::Beacon(Beacon { is_halted: true, ..beacon }), "1 63 q1 q2 q3 q4 q5 q6 0 0 1");
        let request =
            Request { origin: 1, number: 2, floor: 3, client: 4, is_hasty: true, body: b"body", can_add_texts: false };
        check(&Message::Request(request), "3 63 q1 q2 q3 d4 1 d4 body");
        let reign = Reign { lineage: Lineage(1), term: 2 };
        check(&Message::Answer { reign, origin: 3, number: 4, answer: b"OK" }, "4 63 q1 q2 q3 q4 d2 OK");
        check(&Message::Again, "5 63");
        check(&Message::Done { origin: 1, floor: 2 }, "6 63 q1 q2");
        check(&Message::Stray { voter: 1 }, "7 63 q1");
        check(&Message::Evicted { lineage: Lineage(1), term: 2, index: 3 }, "8 63 q1 q2 q3");
        check(&Message::Emptied { voter: 1 }, "9 63 q1");
        check(&Message::Piece { is_last: true, bytes: b"piece" }, "10 63 q1 d5 piece");
        check(&Message::PieceTaken, "11 63");
        assert!(Message::read(&bytes_of("200 63 later")).unwrap().is_none());
    }

    #[test]
    fn messages_about_scripts_have_the_bytes_of_format_2() {
        let beacon = Message::Beacon(Beacon { asks_for_texts: true, ..Beacon::default() });
        check_bytes(&beacon, "1 63 q0 q0 q0 q0 q0 q0 0 0 0 1");
        let request =
            Request { origin: 1, number: 2, floor: 3, client: 4, is_hasty: false, body: b"body", can_add_texts: true };
        check_bytes(&Message::Request(request), "3 63 q1 q2 q3 d4 0 d4 body 1");
        check(&Message::NeedsTexts, "12 63");
    }

    #[test]
    fn messages_of_raft_have_the_bytes_of_format_1() {
        use MessageType::*;
        let mut message = eraftpb::Message { from: 2, to: 3, term: 4, log_term: 5, index: 6, commit: 7, ..Default::default() };
        (message.commit_term, message.reject_hint, message.request_snapshot, message.reject) = (8, 9, 10, true);
        message.context = Bytes::from_static(b"context");
        message.entries.push(Entry { term: 11, data: Bytes::from_static(b"results"), ..Entry::default() });
        for change_type in [ConfChangeType::AddNode, ConfChangeType::RemoveNode, ConfChangeType::AddLearnerNode] {
            let context = codec::bytes_of_change(&ConfChange { change_type, node_id: 13, ..ConfChange::default() }).into();
            message.entries.push(Entry { entry_type: EntryType::EntryConfChange, term: 12, context, ..Entry::default() });
        }
        message.set_snapshot(codec::snapshot_of((11, 12), (vec![13, 14], vec![15]).into(), Bytes::from_static(b"items")));
        let kinds = [
            (MsgAppend, " d4 q11 0 d7 results q12 1 d9 0 q13 q12 1 d9 1 q13 q12 1 d9 2 q13"),
            (MsgAppendResponse, ""),
            (MsgHeartbeat, ""),
            (MsgHeartbeatResponse, ""),
            (MsgRequestPreVote, ""),
            (MsgRequestPreVoteResponse, ""),
            (MsgRequestVote, ""),
            (MsgRequestVoteResponse, ""),
            (MsgSnapshot, " q11 q12 2 q13 q14 1 q15 d5 items"),
            (MsgTimeoutNow, ""),
        ];
        for (number, (msg_type, rest)) in kinds.into_iter().enumerate() {
            let fields = format!("2 63 q1 {number} 1 q2 q3 q4 q5 q6 q7 q8 q9 q10 d7 context{rest}");
            check(&Message::Raft(Lineage(1), eraftpb::Message { msg_type, ..message.clone() }), &fields);
        }
    }
}
