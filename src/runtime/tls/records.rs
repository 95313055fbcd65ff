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
//! Lives here: sealing, opening, alerts and key updates. Not here: the handshake (`handshake`), sockets (`pump`, `streams`).

use arrayvec::ArrayVec;
use ring::aead::{self, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::client::ClientConnectionData;
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{ConnectionTrafficSecrets, ExtractedSecrets, ProtocolVersion};

/// Most content of one record.
pub(crate) const CONTENT_BYTES_MAX: usize = 16 << 10;
/// What a record adds to its content, at most.
pub(crate) const OVERHEAD_BYTES_MAX: usize = HEAD_BYTES + EXPLICIT_NONCE_BYTES + TAG_BYTES;
/// The first byte of a record of the handshake, and so of a connection.
pub(super) const HANDSHAKE: u8 = 22;
pub(super) const ALERT: u8 = 21;
pub(super) const HEAD_BYTES: usize = 5;

const DATA: u8 = 23;
const TAG_BYTES: usize = 16;
const EXPLICIT_NONCE_BYTES: usize = 8;
const RECORD_BYTES_MAX: usize = HEAD_BYTES + CONTENT_BYTES_MAX + 256;
const CLOSE_NOTIFY: [u8; 2] = [1, 0];
const USER_CANCELED: [u8; 2] = [1, 90];
const BAD_RECORD_MAC: [u8; 2] = [2, 20];
const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];
const KEY_UPDATE_REQUESTED: [u8; 5] = [24, 0, 0, 1, 1];
/// Bytes that TLS 1.3 seals with one key: a third of what RFC 8446 section 5.5 allows for AES-GCM.
const KEY_LIFE_BYTES: u64 = 1 << 37;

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
    input: Input,
    /// Bytes until the next key update; 0 when the other side has asked for one.
    key_life_bytes: u64,
    /// The last alert was sealed.
    has_output_ended: bool,
    /// The end of the handshake, which goes out ahead of the first record.
    unsent: Vec<u8>,
}

/// The source of the next keys.
pub(super) enum Schedule {
    Server(KernelConnection<ServerConnectionData>),
    Client(KernelConnection<ClientConnectionData>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Open,
    /// The other side has said that it ends.
    Ended,
    /// A record was forged, damaged or out of place.
    Broken,
}

struct Direction {
    key: LessSafeKey,
    iv: [u8; NONCE_LEN],
    sequence: u64,
}

impl Records {
    /// The records behind a finished handshake. `None` for a cipher that is not offered here.
    pub(super) fn new(secrets: ExtractedSecrets, schedule: Schedule) -> Option<Box<Self>> {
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
                self.input = Input::Broken;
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

    /// Whether the other side has ended its output, or has sent what is no record of this connection.
    pub fn has_input_ended(&self) -> bool {
        self.input != Input::Open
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

    /// The alert that ends the output; empty the second time.
    pub fn end(&mut self) -> Vec<u8> {
        let mut record = Vec::new();
        if !std::mem::replace(&mut self.has_output_ended, true) {
            let alert = if self.input == Input::Broken { BAD_RECORD_MAC } else { CLOSE_NOTIFY };
            self.seal_record(ALERT, &mut record, |record| record.extend_from_slice(&alert));
        }
        record
    }

    fn open_record(&mut self, record: &[u8], content: &mut Vec<u8>) {
        let start = content.len();
        let opened = self.decrypt(record, content);
        if opened == Some(DATA) {
            return;
        }
        self.input = match (opened, &content[start..]) {
            (Some(ALERT), alert) if alert == USER_CANCELED => Input::Open,
            (Some(ALERT), _) => Input::Ended,
            (Some(HANDSHAKE), message) => self.update_opening(message).map_or(Input::Broken, |()| Input::Open),
            _ => Input::Broken,
        };
        content.truncate(start);
    }

    /// Appends the content of a whole record, and returns its type.
    fn decrypt(&mut self, record: &[u8], content: &mut Vec<u8>) -> Option<u8> {
        let (head, body) = record.split_first_chunk::<HEAD_BYTES>()?;
        let (explicit, sealed) = body.split_at_checked(self.nonce_bytes)?;
        let (start, inner_bytes) = (content.len(), sealed.len().checked_sub(TAG_BYTES)?);
        let aad = self.aad(head, self.opening.sequence, inner_bytes);
        let mut nonce = self.opening.next_nonce();
        nonce[NONCE_LEN - explicit.len()..].copy_from_slice(explicit);
        content.extend_from_slice(sealed);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let inner = self.opening.key.open_in_place(nonce, Aad::from(aad), &mut content[start..]).ok()?;
        let (kind, content_bytes) = match self.schedule {
            Some(_) => inner.iter().rposition(|&byte| byte != 0).filter(|_| head[0] == DATA).map(|at| (inner[at], at))?,
            None => (head[0], inner_bytes),
        };
        content.truncate(start + content_bytes);
        (content_bytes <= CONTENT_BYTES_MAX).then_some(kind)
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

    /// What the tag covers beside the ciphertext.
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
    fn update_opening(&mut self, message: &[u8]) -> Option<()> {
        let secret = match self.schedule.as_mut().filter(|_| message == KEY_UPDATE || message == KEY_UPDATE_REQUESTED)? {
            Schedule::Server(connection) => connection.update_rx_secret(),
            Schedule::Client(connection) => connection.update_rx_secret(),
        };
        self.opening = Direction::new(secret.ok()?)?;
        if message == KEY_UPDATE_REQUESTED {
            self.key_life_bytes = 0;
        }
        Some(())
    }

    #[cold]
    fn update_sealing(&mut self, target: &mut Vec<u8>) {
        let secret = self.schedule.as_mut().and_then(|schedule| match schedule {
            Schedule::Server(connection) => connection.update_tx_secret().ok(),
            Schedule::Client(connection) => connection.update_tx_secret().ok(),
        });
        if let Some(next) = secret.and_then(Direction::new) {
            self.seal_record(HANDSHAKE, target, |target| target.extend_from_slice(&KEY_UPDATE));
            self.sealing = next;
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

/// Bytes of the record that begins so; those of a head while the head is not whole.
pub(super) fn length_of(bytes: &[u8]) -> usize {
    match bytes {
        [_, _, _, high, low, ..] => HEAD_BYTES + usize::from(u16::from_be_bytes([*high, *low])),
        _ => HEAD_BYTES,
    }
}
