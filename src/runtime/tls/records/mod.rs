//! The records of one TLS connection after its handshake: RFC 8446 section 5, RFC 5288 and RFC 7905.
//!
//! ```text
//!   1.3            | 23 | 3 3 | length | ciphertext of (content, type, zeroes) | tag 16 |
//!   1.2, AES-GCM   | type | 3 3 | length | nonce 8 | ciphertext | tag 16 |
//!   1.2, ChaCha20  | type | 3 3 | length | ciphertext | tag 16 |
//! ```
//!
//! rustls allocates for every record in both directions. So it hands out the keys, as it would to a kernel, and ring seals and opens in
//! the caller's buffer. rustls keeps the key schedule, and is the other side in the tests.
//!
//! Lives here: sealing, opening, alerts and key updates. Not here: the handshake (`handshake`), sockets (`io::event_loop`).

#[cfg(feature = "planted_faults")]
pub(crate) mod pair;

use arrayvec::ArrayVec;
use ring::aead::{self, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::client::ClientConnectionData;
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{ConnectionTrafficSecrets, ExtractedSecrets, ProtocolVersion};

/// Most content of one record.
pub(crate) const CONTENT_BYTES_MAX: usize = 16 << 10;
/// Most bytes that a record adds to its content.
pub(crate) const OVERHEAD_BYTES_MAX: usize = HEAD_BYTES + EXPLICIT_NONCE_BYTES + TAG_BYTES;
/// The first byte of a record of the handshake, and so of a connection.
pub(super) const HANDSHAKE: u8 = 22;
pub(super) const ALERT: u8 = 21;
pub(super) const HEAD_BYTES: usize = 5;

const DATA: u8 = 23;
const TAG_BYTES: usize = 16;
const EXPLICIT_NONCE_BYTES: usize = 8;
const RECORD_BYTES_MAX: usize = HEAD_BYTES + CONTENT_BYTES_MAX + 256;
const WARNING: u8 = 1;
const FATAL: u8 = 2;
const CLOSE_NOTIFY: u8 = 0;
const USER_CANCELED: u8 = 90;
const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];
const KEY_UPDATE_REQUESTED: [u8; 5] = [24, 0, 0, 1, 1];
/// Bytes that are sealed with one key: a third of what RFC 8446 section 5.5 allows for AES-GCM. ChaCha20 has no such limit.
const KEY_LIFE_BYTES: u64 = 1 << 37;
/// Empty records and key updates between two records with content, and warnings in all. The numbers are those of rustls and BoringSSL.
const EMPTY_RECORDS_MAX: u8 = 32;
const KEY_UPDATES_MAX: u8 = 32;
const WARNINGS_MAX: u8 = 4;

/// Both directions of a connection.
pub(crate) struct Records {
    sealing: Direction,
    opening: Direction,
    /// `None` in TLS 1.2, which keeps its keys.
    schedule: Option<Schedule>,
    /// Bytes of the nonce that travel in each record.
    nonce_bytes: usize,
    /// The beginning of a record whose rest has not come.
    cut: Vec<u8>,
    /// The beginning of a key update whose rest comes in another record.
    message: ArrayVec<u8, { KEY_UPDATE.len() }>,
    idle: Idle,
    input: Input,
    /// Bytes until the next key update; 0 when the other side has asked for one.
    key_life_bytes: u64,
    /// The last alert was sealed.
    has_output_ended: bool,
    /// The end of the handshake, which goes out ahead of the first record.
    unsent: Vec<u8>,
}

/// The source of the next keys.
pub(in crate::runtime) enum Schedule {
    Server(KernelConnection<ServerConnectionData>),
    Client(KernelConnection<ClientConnectionData>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Open,
    /// The other side has said that it ends.
    Ended,
    /// The other side has sent a fatal alert, which gets no answer.
    Failed,
    /// The key for sealing is used up, and there is no next one.
    Spent,
    /// A record was forged, damaged or out of place.
    Broken(Alert),
}

/// Why this side ends a connection: RFC 8446 section 6, RFC 5246 section 7.2.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Alert {
    UnexpectedMessage = 10,
    BadRecordMac = 20,
    RecordOverflow = 22,
    DecodeError = 50,
    InternalError = 80,
    NoRenegotiation = 100,
}

/// Records that cost the core time and bring no content.
#[derive(Default)]
struct Idle {
    empty_count: u8,
    updates_count: u8,
    warnings_count: u8,
}

struct Direction {
    key: LessSafeKey,
    iv: [u8; NONCE_LEN],
    sequence: u64,
}

impl Records {
    /// The records behind a finished handshake. `None` for a cipher that is not offered here.
    pub(in crate::runtime) fn new(secrets: ExtractedSecrets, schedule: Schedule) -> Option<Box<Self>> {
        let version = match &schedule {
            Schedule::Server(connection) => connection.protocol_version(),
            Schedule::Client(connection) => connection.protocol_version(),
        };
        let schedule = (version == ProtocolVersion::TLSv1_3).then_some(schedule);
        let is_chacha = matches!(secrets.tx.1, ConnectionTrafficSecrets::Chacha20Poly1305 { .. });
        Some(Box::new(Self {
            sealing: Direction::new(secrets.tx)?,
            opening: Direction::new(secrets.rx)?,
            nonce_bytes: if schedule.is_some() || is_chacha { 0 } else { EXPLICIT_NONCE_BYTES },
            schedule,
            cut: Vec::new(),
            message: ArrayVec::new(),
            idle: Idle::default(),
            input: Input::Open,
            key_life_bytes: KEY_LIFE_BYTES,
            has_output_ended: false,
            unsent: Vec::new(),
        }))
    }

    /// Lets the last bytes of the handshake go out ahead of the first record.
    pub(super) fn send_first(&mut self, bytes: Vec<u8>) {
        self.unsent = bytes;
    }

    /// Appends the content of every record that `received` completes to `content`. Bytes behind the end of the input are dropped.
    pub fn open(&mut self, mut received: &[u8], content: &mut Vec<u8>) {
        while !received.is_empty() && self.input == Input::Open {
            let record_bytes = length_of(if self.cut.is_empty() { received } else { &self.cut });
            if record_bytes > RECORD_BYTES_MAX {
                self.input = Input::Broken(Alert::RecordOverflow);
            } else if self.cut.is_empty() && record_bytes <= received.len() {
                self.open_record(&received[..record_bytes], content);
                received = &received[record_bytes..];
            } else {
                let missing_bytes = record_bytes - self.cut.len();
                let (part, rest) = received.split_at(missing_bytes.min(received.len()));
                self.cut.reserve_exact(missing_bytes);
                self.cut.extend_from_slice(part);
                received = rest;
                if self.cut.len() == length_of(&self.cut) {
                    let record = std::mem::take(&mut self.cut);
                    self.open_record(&record, content);
                }
            }
        }
    }

    /// Whether the other side has ended its output or has sent what is no record of this connection, or the key is used up.
    pub fn has_input_ended(&self) -> bool {
        self.input != Input::Open
    }

    /// Whether the input has ended because the key is used up. That happens while sealing, so no receive tells of it.
    pub fn is_spent(&self) -> bool {
        self.input == Input::Spent
    }

    /// Bytes that are held for an unfinished record.
    pub fn held_bytes(&self) -> usize {
        self.cut.capacity()
    }

    /// Appends `content` as records to `target`.
    pub fn seal(&mut self, content: &[u8], target: &mut Vec<u8>) {
        for piece in content.chunks(CONTENT_BYTES_MAX) {
            self.seal_with(target, |target| target.extend_from_slice(piece));
        }
    }

    /// Appends one record to `target`. `fill` appends its content: at most `CONTENT_BYTES_MAX`.
    pub fn seal_with(&mut self, target: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
        if self.key_life_bytes == 0 {
            self.update_sealing(target);
        }
        self.seal_record(DATA, target, fill);
    }

    /// The alerts that end the output; empty the second time.
    pub fn end(&mut self) -> Vec<u8> {
        let alerts: &[[u8; 2]] = match self.input {
            _ if self.has_output_ended => &[],
            Input::Failed => &[],
            Input::Open | Input::Ended | Input::Spent => &[[WARNING, CLOSE_NOTIFY]],
            // RFC 5246 section 7.2.2: "always a warning".
            Input::Broken(Alert::NoRenegotiation) => &[[WARNING, Alert::NoRenegotiation as u8], [WARNING, CLOSE_NOTIFY]],
            Input::Broken(alert) => &[[FATAL, alert as u8]],
        };
        self.has_output_ended = true;
        let mut records = Vec::new();
        for alert in alerts {
            self.seal_record(ALERT, &mut records, |record| record.extend_from_slice(alert));
        }
        records
    }

    fn open_record(&mut self, record: &[u8], content: &mut Vec<u8>) {
        let start = content.len();
        let kind = self.decrypt(record, content);
        if kind == Ok(DATA) && content.len() > start && self.message.is_empty() {
            self.idle = Idle { warnings_count: self.idle.warnings_count, ..Idle::default() };
            return;
        }
        self.input = kind.and_then(|kind| self.follow(kind, &content[start..])).unwrap_or_else(Input::Broken);
        content.truncate(start);
    }

    /// Acts on a record that brings the conversation nothing.
    #[cold]
    fn follow(&mut self, kind: u8, content: &[u8]) -> Result<Input, Alert> {
        let is_1_3 = self.schedule.is_some();
        match (kind, content) {
            (HANDSHAKE, [_, ..]) if is_1_3 => self.update_opening(content)?,
            (HANDSHAKE, [_, ..]) => return Err(Alert::NoRenegotiation),
            // RFC 8446 section 5.1: nothing comes between the records of one message.
            _ if !self.message.is_empty() => return Err(Alert::UnexpectedMessage),
            (DATA, _) => count(&mut self.idle.empty_count, EMPTY_RECORDS_MAX)?,
            (ALERT, [_, CLOSE_NOTIFY]) => return Ok(Input::Ended),
            (ALERT, &[WARNING, code]) if code == USER_CANCELED || !is_1_3 => {
                count(&mut self.idle.warnings_count, WARNINGS_MAX)?
            }
            (ALERT, [_, _]) => return Ok(Input::Failed),
            (ALERT, _) => return Err(Alert::DecodeError),
            _ => return Err(Alert::UnexpectedMessage),
        }
        Ok(Input::Open)
    }

    /// Appends the content of a whole record, and returns its type.
    fn decrypt(&mut self, record: &[u8], content: &mut Vec<u8>) -> Result<u8, Alert> {
        let (head, body) = record.split_first_chunk::<HEAD_BYTES>().ok_or(Alert::DecodeError)?;
        if self.schedule.is_some() && head[0] != DATA {
            return Err(Alert::UnexpectedMessage);
        }
        let (explicit, sealed) = body.split_at_checked(self.nonce_bytes).ok_or(Alert::BadRecordMac)?;
        let (start, inner_bytes) = (content.len(), sealed.len().checked_sub(TAG_BYTES).ok_or(Alert::BadRecordMac)?);
        let aad = Aad::from(self.aad(head, self.opening.sequence, inner_bytes));
        let mut nonce = self.opening.next_nonce();
        nonce[NONCE_LEN - explicit.len()..].copy_from_slice(explicit);
        content.extend_from_slice(sealed);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let inner = self.opening.key.open_in_place(nonce, aad, &mut content[start..]).map_err(|_| Alert::BadRecordMac)?;
        let (kind, content_bytes) = match self.schedule {
            Some(_) => inner.iter().rposition(|&byte| byte != 0).map(|at| (inner[at], at)).ok_or(Alert::UnexpectedMessage)?,
            None => (head[0], inner_bytes),
        };
        content.truncate(start + content_bytes);
        if content_bytes <= CONTENT_BYTES_MAX { Ok(kind) } else { Err(Alert::RecordOverflow) }
    }

    fn seal_record(&mut self, kind: u8, target: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
        if !self.unsent.is_empty() {
            target.extend(std::mem::take(&mut self.unsent));
        }
        let (start, sequence, nonce) = (target.len(), self.sealing.sequence, self.sealing.next_nonce());
        target.extend_from_slice(&[0; HEAD_BYTES]);
        target.extend_from_slice(&nonce[NONCE_LEN - self.nonce_bytes..]);
        let inner_start = target.len();
        fill(target);
        assert!(target.len() - inner_start <= CONTENT_BYTES_MAX);
        let outer_kind = if self.schedule.is_some() { DATA } else { kind };
        target.extend(self.schedule.is_some().then_some(kind));
        let inner_bytes = target.len() - inner_start;
        let [high, low] = ((self.nonce_bytes + inner_bytes + TAG_BYTES) as u16).to_be_bytes();
        let head = [outer_kind, 3, 3, high, low];
        target[start..][..HEAD_BYTES].copy_from_slice(&head);
        let (nonce, aad) = (Nonce::assume_unique_for_key(nonce), Aad::from(self.aad(&head, sequence, inner_bytes)));
        let tag = self.sealing.key.seal_in_place_separate_tag(nonce, aad, &mut target[inner_start..]);
        target.extend_from_slice(tag.expect("a record is far shorter than a cipher's bound").as_ref());
        self.key_life_bytes = self.key_life_bytes.saturating_sub((inner_bytes + TAG_BYTES) as u64);
    }

    /// The additional data that the tag covers beside the ciphertext.
    fn aad(&self, head: &[u8; HEAD_BYTES], sequence: u64, inner_bytes: usize) -> ArrayVec<u8, 13> {
        if self.schedule.is_some() {
            return head.iter().copied().collect();
        }
        sequence
            .to_be_bytes()
            .into_iter()
            .chain([head[0], head[1], head[2]])
            .chain((inner_bytes as u16).to_be_bytes())
            .collect()
    }

    /// Follows a key update, the only message that may come after the handshake: no side of ours takes tickets or renegotiates.
    #[cold]
    fn update_opening(&mut self, part: &[u8]) -> Result<(), Alert> {
        self.message.try_extend_from_slice(part).map_err(|_| Alert::UnexpectedMessage)?;
        if !self.message.is_full() {
            return Ok(());
        }
        let message = self.message.take();
        count(&mut self.idle.updates_count, KEY_UPDATES_MAX)?;
        let secret = match self.schedule.as_mut().filter(|_| *message == KEY_UPDATE || *message == KEY_UPDATE_REQUESTED) {
            Some(Schedule::Server(connection)) => connection.update_rx_secret(),
            Some(Schedule::Client(connection)) => connection.update_rx_secret(),
            None => return Err(Alert::UnexpectedMessage),
        };
        self.opening = secret.ok().and_then(Direction::new).ok_or(Alert::InternalError)?;
        if *message == KEY_UPDATE_REQUESTED {
            self.key_life_bytes = 0;
        }
        Ok(())
    }

    /// Changes to the next key. Without one the input ends, and the old key seals only the answers that are due.
    #[cold]
    fn update_sealing(&mut self, target: &mut Vec<u8>) {
        let secret = self.schedule.as_mut().and_then(|schedule| match schedule {
            Schedule::Server(connection) => connection.update_tx_secret().ok(),
            Schedule::Client(connection) => connection.update_tx_secret().ok(),
        });
        if let Some(next) = secret.and_then(Direction::new) {
            self.seal_record(HANDSHAKE, target, |target| target.extend_from_slice(&KEY_UPDATE));
            self.sealing = next;
        } else if self.input == Input::Open && self.sealing.key.algorithm() != &aead::CHACHA20_POLY1305 {
            self.input = Input::Spent;
        }
        self.key_life_bytes = KEY_LIFE_BYTES;
    }
}

impl Direction {
    fn new((sequence, secrets): (u64, ConnectionTrafficSecrets)) -> Option<Self> {
        let (algorithm, key, iv) = match secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (&aead::AES_128_GCM, key, iv),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (&aead::AES_256_GCM, key, iv),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (&aead::CHACHA20_POLY1305, key, iv),
            _ => return None,
        };
        let key = LessSafeKey::new(UnboundKey::new(algorithm, key.as_ref()).ok()?);
        Some(Self { key, iv: iv.as_ref().try_into().ok()?, sequence })
    }

    fn next_nonce(&mut self) -> [u8; NONCE_LEN] {
        let mut nonce = self.iv;
        nonce[NONCE_LEN - 8..].iter_mut().zip(self.sequence.to_be_bytes()).for_each(|(byte, other)| *byte ^= other);
        self.sequence += 1;
        nonce
    }
}

fn count(seen_count: &mut u8, count_max: u8) -> Result<(), Alert> {
    *seen_count += 1;
    if *seen_count <= count_max { Ok(()) } else { Err(Alert::UnexpectedMessage) }
}

/// Bytes of the record that begins so; those of a head while the head is not whole.
pub(in crate::runtime) fn length_of(bytes: &[u8]) -> usize {
    match bytes {
        [_, _, _, high, low, ..] => HEAD_BYTES + usize::from(u16::from_be_bytes([*high, *low])),
        _ => HEAD_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use rustls::crypto::ring::cipher_suite;

    use super::pair::Pair;
    use super::*;

    impl Pair {
        fn of_1_2() -> Self {
            Self::new(cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256)
        }

        fn of_1_3() -> Self {
            Self::new(cipher_suite::TLS13_AES_128_GCM_SHA256)
        }

        /// Sends one record to the server, and returns the content that the server makes of it.
        fn send(&mut self, kind: u8, bytes: &[u8]) -> Vec<u8> {
            let record = self.seal(kind, bytes);
            self.receive(&record)
        }

        fn update_key(&mut self, piece_bytes: usize) {
            let records = self.seal_key_update(piece_bytes, false);
            self.receive(&records);
        }
    }

    /// Symptom: a renegotiation got `bad_record_mac`, which points to a damaged network, and a fatal alert got `close_notify`. Cause: one
    /// state for all faults. Cure: the state carries its alert.
    #[test]
    fn each_fault_gets_its_own_alert() {
        let check = |mut pair: Pair, kind, bytes: &[u8], alerts: &[u8]| {
            assert_eq!((pair.send(kind, bytes), pair.alerts()), (Vec::new(), alerts.into()), "{kind} {bytes:?}");
        };
        check(Pair::of_1_2(), HANDSHAKE, &[1, 0, 0, 0], &[1, 100, 1, 0]);
        check(Pair::of_1_3(), HANDSHAKE, &[1, 0, 0, 1, 0], &[2, 10]);
        for pair in [Pair::of_1_2, Pair::of_1_3] {
            check(pair(), 20, &[1], &[2, 10]);
            check(pair(), ALERT, &[1], &[2, 50]);
            check(pair(), ALERT, &[2, 80], &[]);
            check(pair(), ALERT, &[1, 0], &[1, 0]);
            let mut long = pair();
            long.server.open(&[DATA, 3, 3, 0x50, 0], &mut Vec::new());
            assert_eq!(long.alerts(), [2, 22]);
        }
    }

    /// Symptom: a client could keep a core busy before any login. Cause: records without content were not counted. Cure: they are.
    #[test]
    fn records_without_content_are_bounded() {
        let senders: [fn(&mut Pair); 3] =
            [|pair| _ = pair.send(DATA, b""), |pair| pair.update_key(5), |pair| _ = pair.send(ALERT, &[1, 90])];
        for (send, count_max) in senders.into_iter().zip([32, 32, 4]) {
            let mut pair = Pair::of_1_3();
            (0..count_max).for_each(|_| send(&mut pair));
            assert!(!pair.server.has_input_ended());
            send(&mut pair);
            assert_eq!(pair.alerts(), [2, 10]);
        }
        let mut pair = Pair::of_1_3();
        for _ in 0..300 {
            senders[..2].iter().for_each(|send| send(&mut pair));
            assert_eq!(pair.send(DATA, b"x"), b"x");
        }
    }

    /// Symptom: a key update in two records broke the connection. Cause: each record was taken for a message. Cure: its parts are joined.
    #[test]
    fn a_key_update_may_be_cut_but_not_interleaved() {
        let mut pair = Pair::of_1_3();
        for piece_bytes in 1..=5 {
            pair.update_key(piece_bytes);
            assert_eq!(pair.send(DATA, b"x"), b"x");
        }
        pair.send(HANDSHAKE, &KEY_UPDATE[..2]);
        assert_eq!((pair.send(DATA, b"x"), pair.alerts()), (Vec::new(), vec![2, 10]));
    }

    /// Symptom: TLS 1.2 used a key of AES-GCM without end. Cause: at the limit only the count was set back. Cure: the connection ends.
    #[test]
    fn a_key_that_is_used_up_is_replaced_or_ends_the_connection() {
        let chacha = Pair::new(cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256);
        for (mut pair, ends) in [(Pair::of_1_2(), true), (Pair::of_1_3(), false), (chacha, false)] {
            let (mut records, mut content) = (Vec::new(), Vec::new());
            pair.server.key_life_bytes = 1;
            [b"a", b"b"].iter().for_each(|answer| pair.server.seal(*answer, &mut records));
            pair.client.open(&records, &mut content);
            assert_eq!((content, pair.server.is_spent(), pair.send(DATA, b"x").is_empty()), (b"ab".into(), ends, ends));
            assert!(!ends || pair.alerts() == [1, 0]);
        }
    }
}
