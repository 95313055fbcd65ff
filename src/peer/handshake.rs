//! How two nodes begin to talk: who they are, whether they belong together, and that both know the secret.
//!
//! ```text
//!   connecting                                          accepting
//!     magic | hello: identity, nonce             --->
//!                                                <---   answer: identity, nonce, offer                  or a sentence why not
//!     proof: mac("connect", hello, answer), offer --->
//!                                                <---   ready: mac("accept", hello, answer)             or a sentence why not
//!   each: length u32 | code u8 | payload
//! ```
//!
//! The macs are keyed with what is derived from the secret, over fresh random numbers of both sides: a handshake that was listened to
//! proves nothing the next time. Who calls proves first: a stranger who calls gets nothing to guess the secret by. Without a secret the
//! macs are zeros, and the caller is believed only if it calls from the address of a node of the table (`Local::is_known`). Nothing is
//! encrypted here: `runtime::tls::nodes` may put the whole conversation into TLS.
//!
//! A node of protocol 6 refuses any hello but its own, and any byte behind it. So every hello is one of protocol 6, and a caller that has
//! an offer (`agreement`) says so where such a node does not look: its nonce ends in `OFFER_MARK`. Offers travel only where both sides have
//! one. The macs cover the mark and both offers: nobody in between can talk two nodes down to an older protocol.
//!
//! Lives here: both sides as state machines over bytes. Not here: the settings that are compared (`agreement`), sockets, random numbers, links.

use std::sync::Arc;

use super::agreement::{Agreement, OFFER_BYTES_MAX, Offer, PROTOCOL_MIN, identity};
use super::frame::Reader;
use super::refusal::{GARBLED, PROTECTED, UNKNOWN_ADDRESS, WRONG_SECRET};
use crate::limits::PEER_HANDSHAKE_BYTES_MAX;

pub use super::agreement::PROTOCOL;
pub use super::agreement::identity::{Identity, NONCE_BYTES};

/// The first bytes that a peer sends. No memcached client begins like this: its first byte is neither text nor binary.
pub const MAGIC: [u8; 8] = [0xb5, b'p', b'b', b'c', b'a', b'c', b'h', b'e'];

/// Leaves 96 random bits to a nonce. One handshake in 2^32 of an older node has it by chance, fails, and is made again.
const OFFER_MARK: [u8; 4] = *b"\xb5pb7";
const MAC_BYTES: usize = 32;
const OK: u8 = 1;
const NO: u8 = 0;

/// The local inputs of a handshake.
#[derive(Clone, Debug)]
pub struct Local {
    /// This side's identity.
    pub identity: Identity,
    /// Derived from the secret, if there is one.
    pub key: Option<[u8; 32]>,
    /// Fresh random bytes.
    pub nonce: [u8; NONCE_BYTES],
    /// The other side is at an address of a node of the table. Counts where there is no secret.
    pub is_known: bool,
}

/// Where a handshake stands after some bytes.
#[derive(Debug)]
pub enum Progress {
    /// More bytes are needed.
    Wait,
    /// It is done: this is the other side.
    Done(Identity),
}

/// The key of the macs.
pub fn key_of(secret: &[u8]) -> [u8; 32] {
    blake3::derive_key("pbcache peer handshake 1", secret)
}

/// The connecting side.
#[derive(Debug)]
pub struct Connecting {
    local: Local,
    offer: Option<Arc<Offer>>,
    hello: Vec<u8>,
    /// The mac that `ready` must have, and who answered.
    answered: Option<(blake3::Hash, Identity)>,
    /// Of a side that has an offer, once the handshake is done.
    pub(super) agreement: Option<Agreement>,
}

/// The accepting side.
#[derive(Debug)]
pub struct Accepting {
    local: Local,
    offer: Option<Arc<Offer>>,
    /// Hello, answer and who said hello, while the proof is awaited.
    answered: Option<(Vec<u8>, Vec<u8>, Identity)>,
    begun: bool,
    /// Both sides have an offer.
    exchanges_offers: bool,
    /// A key that is accepted beside that of `local`, while the ring's secret changes.
    pub(super) second_key: Option<[u8; 32]>,
    /// The id that the caller has named; not proven.
    pub(super) caller: Option<String>,
    /// Of a side that has an offer, once the handshake is done.
    pub(super) agreement: Option<Agreement>,
}

impl Connecting {
    /// Begins a handshake of protocol 6, which is all that a question to a control plane needs: the first bytes go to `output`.
    pub fn new(local: Local, output: &mut Vec<u8>) -> Self {
        Self::offering(local, None, output)
    }

    /// As `new`, for a side that may have an offer.
    pub(super) fn offering(mut local: Local, offer: Option<Arc<Offer>>, output: &mut Vec<u8>) -> Self {
        if offer.is_some() {
            local.nonce[NONCE_BYTES - OFFER_MARK.len()..].copy_from_slice(&OFFER_MARK);
        }
        let mut hello = Vec::new();
        identity::write(&local.identity, &local.nonce, &mut hello);
        output.extend_from_slice(&MAGIC);
        put(OK, &hello, output);
        Self { local, offer, hello, answered: None, agreement: None }
    }

    /// Takes what is complete from the front of `input`; what must be sent goes to `output`.
    ///
    /// # Errors
    /// A sentence why the two do not belong together.
    pub fn feed(&mut self, input: &mut Vec<u8>, output: &mut Vec<u8>) -> Result<Progress, String> {
        let own = &self.local.identity;
        while let Some(payload) = take(input, self.offer.is_some()).map_err(|why| explain_refusal(why, &own.id))? {
            if let Some((ready, peer)) = self.answered.take() {
                return if is_mac(&payload, ready) { Ok(Progress::Done(peer)) } else { Err(wrong_secret(&peer.id)) };
            }
            let (peer, offered) = identity::read(&payload).map_err(|_| garbled())?;
            identity::check(own, &peer)?;
            let mut own_offer = Vec::new();
            if let Some(offer) = &self.offer {
                self.agreement = Some(offer.admit(offer.agree(offered, (&own.id, &peer.id))?, &peer)?);
                if !offered.is_empty() {
                    offer.write(&mut own_offer);
                }
            }
            let said = [&self.hello[..], &payload, &own_offer];
            put(OK, &[&mac_of(self.local.key, b"connect", said).as_bytes()[..], &own_offer].concat(), output);
            self.answered = Some((mac_of(self.local.key, b"accept", said), peer));
        }
        Ok(Progress::Wait)
    }
}

impl Accepting {
    /// Waits for a hello.
    pub fn new(local: Local) -> Self {
        Self::offering(local, None)
    }

    /// As `new`, for a side that may have an offer.
    pub(super) fn offering(local: Local, offer: Option<Arc<Offer>>) -> Self {
        Self {
            local,
            offer,
            answered: None,
            begun: false,
            exchanges_offers: false,
            second_key: None,
            caller: None,
            agreement: None,
        }
    }

    /// As for [`Connecting::feed`]. On an error, the sentence is in `output` for the other side too.
    ///
    /// # Errors
    /// A sentence why the two do not belong together.
    pub fn feed(&mut self, input: &mut Vec<u8>, output: &mut Vec<u8>) -> Result<Progress, String> {
        let result = self.advance(input, output);
        if let Err(reason) = &result {
            // A caller that is refused gets no offer to read the release from.
            let offer = self.offer.as_ref().filter(|_| self.exchanges_offers);
            let sender = offer.map(|offer| format!("{} (pbcache {}) refuses: ", self.local.identity.id, offer.release));
            put(NO, (sender.unwrap_or_default() + reason).as_bytes(), output);
        }
        result
    }

    fn advance(&mut self, input: &mut Vec<u8>, output: &mut Vec<u8>) -> Result<Progress, String> {
        if !self.begun {
            if input.len() < MAGIC.len() {
                return if MAGIC.starts_with(input) { Ok(Progress::Wait) } else { Err(garbled()) };
            }
            if input[..MAGIC.len()] != MAGIC {
                return Err(garbled());
            }
            input.drain(..MAGIC.len());
            self.begun = true;
        }
        while let Some(payload) = take(input, self.exchanges_offers)? {
            let Some((hello, answer, peer)) = self.answered.take() else {
                self.answer(payload, output)?;
                continue;
            };
            let (mac, offered) = payload.split_at(payload.len().min(MAC_BYTES));
            let said = [&hello[..], &answer, offered];
            let mut keys = std::iter::once(self.local.key).chain(self.second_key.map(Some));
            let key = keys.find(|&key| is_mac(mac, mac_of(key, b"connect", said))).ok_or_else(|| wrong_secret(&peer.id))?;
            if !offered.is_empty() && !self.exchanges_offers {
                return Err(garbled());
            }
            if let Some(offer) = &self.offer {
                self.agreement = Some(offer.admit(offer.agree(offered, (&self.local.identity.id, &peer.id))?, &peer)?);
            }
            put(OK, mac_of(key, b"accept", said).as_bytes(), output);
            return Ok(Progress::Done(peer));
        }
        Ok(Progress::Wait)
    }

    fn answer(&mut self, hello: Vec<u8>, output: &mut Vec<u8>) -> Result<(), String> {
        let own = &self.local.identity;
        let opening = identity::read_opening(&mut Reader(&hello)).map_err(|_| garbled())?;
        self.caller = Some(opening.id.into());
        if (1..PROTOCOL_MIN).contains(&opening.protocol) {
            return Err(too_old(opening.id, opening.protocol, &own.id));
        }
        let offer = self.offer.as_ref().filter(|_| opening.nonce.ends_with(&OFFER_MARK));
        self.exchanges_offers = offer.is_some();
        let Ok((peer, [])) = identity::read(&hello) else { return Err(garbled()) };
        identity::check(own, &peer)?;
        if self.local.key.is_none() && !self.local.is_known {
            return Err(stranger(&own.id, &peer.id));
        }
        let mut answer = Vec::new();
        identity::write(own, &self.local.nonce, &mut answer);
        if let Some(offer) = offer {
            offer.write(&mut answer);
        }
        put(OK, &answer, output);
        self.answered = Some((hello, answer, peer));
        Ok(())
    }
}

fn wrong_secret(id: &str) -> String {
    format!("{id} {WRONG_SECRET} of this cluster; give all nodes the same --cluster_secret_file.")
}

fn stranger(own: &str, id: &str) -> String {
    format!("{id} does not call {own} {UNKNOWN_ADDRESS}; list it on all nodes, or give all the same --cluster_secret_file.")
}

fn garbled() -> String {
    format!("{GARBLED}{PROTOCOL} or an earlier one; check that a node of pbcache has this address.")
}

/// All programs before protocol 6 call themselves 0.1.0.
fn too_old(node: &str, protocol: u16, own: &str) -> String {
    format!(
        "{node} runs pbcache 0.1.0 with peer protocol {protocol}, which cannot share a ring with {own} (pbcache {}, protocols \
         {PROTOCOL_MIN} to {PROTOCOL}); move the data to a new ring, see \"Upgrades\" in docs/ring-operations.md.",
        env!("CARGO_PKG_VERSION")
    )
}

/// A node of an earlier protocol cannot read our hello, but its refusal tells which protocol it speaks.
fn explain_refusal(why: String, own: &str) -> String {
    match why.strip_prefix(GARBLED).and_then(|rest| rest.split_once(';')?.0.parse().ok()) {
        Some(protocol @ 1..PROTOCOL_MIN) => too_old("the node there", protocol, own),
        _ => why,
    }
}

/// Over hello, answer and the caller's offer. Without an offer it is the mac of protocol 6.
fn mac_of(key: Option<[u8; 32]>, role: &[u8], said: [&[u8]; 3]) -> blake3::Hash {
    let Some(key) = key else { return blake3::Hash::from_bytes([0; MAC_BYTES]) };
    let mut hasher = blake3::Hasher::new_keyed(&key);
    for part in std::iter::once(role).chain(said).filter(|part| !part.is_empty()) {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    hasher.finalize()
}

/// Whether this is that mac. `blake3::Hash` compares in constant time: how much of a guess was right shows in nothing.
fn is_mac(payload: &[u8], mac: blake3::Hash) -> bool {
    <[u8; MAC_BYTES]>::try_from(payload).is_ok_and(|payload| blake3::Hash::from_bytes(payload) == mac)
}

fn put(code: u8, payload: &[u8], output: &mut Vec<u8>) {
    output.extend_from_slice(&(payload.len() as u32 + 1).to_le_bytes());
    output.push(code);
    output.extend_from_slice(payload);
}

/// The next message, if it is all there. A refusal of the other side is an error with its sentence.
fn take(input: &mut Vec<u8>, may_have_offer: bool) -> Result<Option<Vec<u8>>, String> {
    let Some(length) = input.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    let bytes_max = PEER_HANDSHAKE_BYTES_MAX + if may_have_offer { OFFER_BYTES_MAX } else { 0 };
    if !(1..=bytes_max).contains(&length) {
        return Err(if input.starts_with(b"-DEN") { PROTECTED.into() } else { garbled() });
    }
    if input.len() < 4 + length {
        return Ok(None);
    }
    let (code, payload) = (input[4], input[5..4 + length].to_vec());
    input.drain(..4 + length);
    match code {
        OK => Ok(Some(payload)),
        _ => Err(String::from_utf8_lossy(&payload).chars().filter(|character| !character.is_control()).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local(id: &str, secret: Option<&str>) -> Local {
        let identity = Identity {
            cluster: "test".into(),
            id: id.into(),
            incarnation: id.len() as u64,
            view: 1,
            buckets: 100,
            redundancy: 2,
            together: 2,
            cores: 4,
            unix_ms: 1_000_000,
            target_core: 1,
        };
        let key = secret.map(|secret| key_of(secret.as_bytes()));
        Local { identity, key, nonce: [id.len() as u8; NONCE_BYTES], is_known: true }
    }

    /// Both ends, bytes passed in pieces of `step`; what each side came to.
    fn meet(a: Local, b: Local, step: usize) -> (Result<Identity, String>, Result<Identity, String>) {
        let (mut to_b, mut to_a) = (Vec::new(), Vec::new());
        let mut connecting = Connecting::new(a, &mut to_b);
        let mut accepting = Accepting::new(b);
        let (mut at_a, mut at_b) = (Vec::new(), Vec::new());
        let (mut done_a, mut done_b) = (None, None);
        for _ in 0..4000 {
            let count = step.min(to_b.len());
            at_b.extend(to_b.drain(..count));
            if done_b.is_none() {
                done_b = finished(accepting.feed(&mut at_b, &mut to_a));
            }
            let count = step.min(to_a.len());
            at_a.extend(to_a.drain(..count));
            if done_a.is_none() {
                done_a = finished(connecting.feed(&mut at_a, &mut to_b));
            }
        }
        let unfinished = || Err("unfinished".into());
        (done_a.unwrap_or_else(unfinished), done_b.unwrap_or_else(unfinished))
    }

    #[test]
    fn a_ring_with_pins_has_no_link_to_a_release_without_them_and_answers_its_questions() {
        let offer = Offer::new(crate::call::Registry::none(), 1 << 20);
        let mut older = offer.clone();
        older.features = 3;
        let admit = |has_pins, caller: Option<&Offer>, target_core| {
            let (mut calling, mut to_called, mut to_caller) = (local("old", None), Vec::new(), Vec::new());
            calling.identity.target_core = target_core;
            let mut connecting = Connecting::offering(calling, caller.cloned().map(Arc::new), &mut to_called);
            let mut accepting = Accepting::offering(local("a", None), Some(Arc::new(offer.clone().with_pins(has_pins))));
            accepting.feed(&mut to_called, &mut to_caller).unwrap();
            connecting.feed(&mut to_caller, &mut to_called).unwrap();
            accepting.feed(&mut to_called, &mut to_caller).map(drop)
        };
        assert!([Some(&older), None].into_iter().all(|old| admit(true, old, 0).unwrap_err().contains("the ring has pins")));
        assert_eq!(
            [admit(false, Some(&older), 0), admit(true, Some(&offer), 0), admit(true, None, u16::MAX)],
            [Ok(()), Ok(()), Ok(())]
        );
    }

    fn finished(progress: Result<Progress, String>) -> Option<Result<Identity, String>> {
        match progress {
            Ok(Progress::Wait) => None,
            Ok(Progress::Done(identity)) => Some(Ok(identity)),
            Err(reason) => Some(Err(reason)),
        }
    }

    #[test]
    fn equals_meet_however_the_bytes_are_cut() {
        for secret in [None, Some("swordfish")] {
            for step in [1, 2, 7, 1000] {
                let (a, b) = meet(local("a", secret), local("bb", secret), step);
                assert_eq!((a.unwrap().id.as_str(), b.unwrap().id.as_str()), ("bb", "a"));
            }
        }
    }

    #[test]
    fn what_differs_is_named_to_both() {
        let change = |change: fn(&mut Identity)| {
            let mut b = local("bb", None);
            change(&mut b.identity);
            meet(local("a", None), b, 100)
        };
        type Change = fn(&mut Identity);
        let cases: [(Change, &str); 8] = [
            (|b| b.buckets = 5, "--buckets 5"),
            (|b| b.redundancy = 1, "--redundancy"),
            (|b| b.together ^= 0x510f << 112, "differ in --placement"),
            (|b| b.together = 0, "a has --database 1=together, bb has not"),
            (|b| b.together = 2 | 1 << 111, "bb has --database 111=together, a has not"),
            (|b| b.cluster = "other".into(), "cluster"),
            (|b| b.unix_ms += 61_000, "differ by 61 s"),
            (|b| b.id = "a".into(), "two nodes have the id a"),
        ];
        for (make, part) in cases {
            let (a, b) = change(make);
            let (a, b) = (a.unwrap_err(), b.unwrap_err());
            assert_eq!(a, b);
            assert!(a.contains(part), "{a}");
        }
    }

    #[test]
    fn a_stranger_cannot_pose_as_a_peer() {
        for (a, b) in [(None, Some("s")), (Some("s"), None), (Some("s"), Some("t"))] {
            let (a, b) = meet(local("a", a), local("bb", b), 100);
            assert!(a.is_err() && b.is_err());
        }
    }

    #[test]
    fn without_a_secret_only_addresses_of_the_table_are_believed() {
        let unknown = |secret| Local { is_known: false, ..local("bb", secret) };
        let (a, b) = meet(local("a", None), unknown(None), 100);
        assert!(a.is_err());
        assert!(b.unwrap_err().contains("--cluster_secret_file"));
        let (a, b) = meet(local("a", Some("s")), unknown(Some("s")), 100);
        assert!(a.is_ok() && b.is_ok(), "who knows the secret may call from anywhere");
    }

    /// Symptom: whoever said hello got a mac, by which a weak secret is guessed at leisure. Cause: the accepting side proved first. Cure: it
    /// says nothing that depends on the secret before the caller has.
    #[test]
    fn who_calls_gets_nothing_that_depends_on_the_secret() {
        let answer_of = |secret: &str| {
            let (mut hello, mut answer) = (Vec::new(), Vec::new());
            Connecting::new(local("a", None), &mut hello);
            Accepting::new(local("bb", Some(secret))).feed(&mut hello, &mut answer).unwrap();
            answer
        };
        assert_eq!(answer_of("one secret"), answer_of("another one"));
        let (mut to_b, mut to_a) = (Vec::new(), Vec::new());
        let mut connecting = Connecting::new(local("a", None), &mut to_b);
        let mut accepting = Accepting::new(local("bb", Some("s")));
        accepting.feed(&mut to_b, &mut to_a).unwrap();
        connecting.feed(&mut to_a, &mut to_b).unwrap();
        assert!(accepting.feed(&mut to_b, &mut to_a).unwrap_err().contains("secret"));
        assert_eq!(to_a[4], NO, "a sentence, and no mac");
    }

    #[test]
    fn a_replayed_handshake_fails() {
        // Listened to: everything that the connecting side said.
        let (mut to_b, mut to_a) = (Vec::new(), Vec::new());
        let mut connecting = Connecting::new(local("a", Some("s")), &mut to_b);
        let mut said = to_b.clone();
        let mut accepting = Accepting::new(local("bb", Some("s")));
        assert!(matches!(accepting.feed(&mut to_b, &mut to_a), Ok(Progress::Wait)));
        let mut proof = Vec::new();
        connecting.feed(&mut to_a, &mut proof).unwrap();
        said.extend_from_slice(&proof);
        // Said again to the same node, which has drawn another nonce.
        let mut again = Accepting::new(Local { nonce: [77; NONCE_BYTES], ..local("bb", Some("s")) });
        assert!(again.feed(&mut said.clone(), &mut Vec::new()).unwrap_err().contains("secret"));
        let mut same = Accepting::new(local("bb", Some("s")));
        assert!(matches!(same.feed(&mut said, &mut Vec::new()), Ok(Progress::Done(_))), "the check can succeed");
    }

    #[test]
    fn garbage_is_an_error_and_never_a_panic() {
        let mut valid = Vec::new();
        Connecting::new(local("a", None), &mut valid);
        for at in 0..valid.len() {
            for flip in [1u8, 0x80, 0xff] {
                let mut broken = valid.clone();
                broken[at] ^= flip;
                let _ = Accepting::new(local("bb", None)).feed(&mut broken, &mut Vec::new());
            }
            let mut cut = valid[..at].to_vec();
            assert!(matches!(Accepting::new(local("bb", None)).feed(&mut cut, &mut Vec::new()), Ok(Progress::Wait)));
        }
    }
}
