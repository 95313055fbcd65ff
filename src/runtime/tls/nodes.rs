//! TLS between nodes, without an authority: the ring's secret vouches for the certificate.
//!
//! ```text
//!   caller with --cluster_tls       MAGIC_TLS, TLS handshake, then within TLS the handshake of nodes
//!   only the called side has it     MAGIC, hello -->  <-- invitation;  then as above
//!   neither has it                  the handshake of nodes, as ever
//! ```
//!
//! Every node with a secret follows the other side into TLS. So a ring gets there node by node, and `pbcache ring` needs no option. A side
//! with the option never goes on without TLS. To an older release the invitation is a refusal with a sentence.
//!
//! Each process makes a certificate for itself. Within TLS, the key of the handshake's macs is derived from the secret and from the
//! certificate that the caller has seen. Whoever stands between two nodes must show another one, and both macs fail.
//!
//! Lives here: the way from plain text to records. Not here: the handshake of nodes (`peer::handshake`), sockets
//! (`io::event_loop`, `node::control::rpc::client`).

use std::net::Ipv4Addr;
use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme, version};

use super::Settings;
use super::handshake::{Established, Handshake};
use super::records::{ALERT, HANDSHAKE, Records};
use crate::limits::PEER_HANDSHAKE_BYTES_MAX;
use crate::peer::agreement::Offer;
use crate::peer::handshake::{Identity, Local, MAGIC};
use crate::peer::stream::Stream;

/// The bytes that a caller sends ahead of its TLS hello. They begin as `MAGIC` does, so every port takes them for a node's.
const MAGIC_TLS: [u8; 8] = *b"\xb5pbc-tls";
/// The code of an invitation, beside the handshake's 0 for a refusal and 1 for a step.
const INVITATION: u8 = 2;
/// A message of the handshake begins with its length.
const LENGTH_BYTES: usize = 4;

/// Made when the first caller wants TLS.
static OWN: LazyLock<Result<(Arc<ServerConfig>, CertificateDer<'static>), Error>> = LazyLock::new(server_config);

/// Whether a node has `--cluster_tls`, and a second secret. Every connection between nodes needs this rule, and only settings can make one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterTls {
    is_required: bool,
    second_key: Option<[u8; 32]>,
}

impl ClusterTls {
    pub fn of(settings: &Settings) -> Self {
        Self { is_required: settings.is_between_nodes, second_key: settings.second_key }
    }

    /// False if this side speaks plain text until the other side asks for TLS.
    pub fn is_required(self) -> bool {
        self.is_required
    }
}

/// Stands in front of a [`Stream`] during its handshake, and turns the connection to TLS if either side wants that.
pub(crate) struct Upgrade {
    stage: Stage,
    is_caller: bool,
    tls: ClusterTls,
    /// For the second beginning of the stream, within TLS.
    local: Local,
    offer: Option<Arc<Offer>>,
    /// The first bytes of the other side, until they tell the way.
    opening: Vec<u8>,
}

enum Stage {
    Opening,
    /// The called side has sent its invitation.
    Invited,
    /// The caller has sent its TLS hello, and nothing has come.
    Asked(Handshake),
    Shaking(Handshake),
    /// Until the owner of the socket takes the records.
    Sealed(Box<Records>),
    /// The stream gets the bytes as they come.
    Passing,
}

impl Upgrade {
    /// Of a connection that the other side has made.
    pub fn called(local: Local, offer: Arc<Offer>, tls: ClusterTls) -> (Box<Self>, Stream) {
        (
            Self::new(false, local.clone(), Some(offer.clone()), tls),
            Stream::called_with(local, offer).with_second_key(tls.second_key),
        )
    }

    /// Of a connection that this side has made: says hello, in TLS or in the handshake of nodes.
    ///
    /// # Errors
    /// TLS cannot begin: no random numbers.
    pub fn call(local: Local, offer: Option<Arc<Offer>>, tls: ClusterTls, stream: &mut Stream) -> Result<Box<Self>, String> {
        let mut upgrade = Self::new(true, local, offer, tls);
        match tls.is_required() {
            true => upgrade.stage = Stage::Asked(ask(&mut stream.output.bytes).map_err(failure)?),
            false => upgrade.begin(stream),
        }
        Ok(upgrade)
    }

    fn new(is_caller: bool, local: Local, offer: Option<Arc<Offer>>, tls: ClusterTls) -> Box<Self> {
        // TLS needs the key. A node that requires TLS and lacks the key must refuse all callers, not pass them.
        let stage = if local.key.is_some() || tls.is_required() { Stage::Opening } else { Stage::Passing };
        Box::new(Self { stage, is_caller, tls, local, offer, opening: Vec::new() })
    }

    /// As [`Stream::handshake`]. Call `take_records` before the stream's output is sent.
    pub fn handshake(&mut self, stream: &mut Stream, fresh: &[u8]) -> Result<Option<Identity>, String> {
        match &mut self.stage {
            Stage::Passing => stream.handshake(fresh),
            Stage::Opening | Stage::Invited => {
                self.opening.extend_from_slice(fresh);
                if self.is_caller { self.hear_called(stream) } else { self.hear_caller(stream) }
            }
            Stage::Asked(_) if fresh.is_empty() => Ok(None),
            Stage::Asked(_) if ![HANDSHAKE, ALERT].contains(&fresh[0]) => Err(NO_TLS_THERE.into()),
            Stage::Asked(_) | Stage::Shaking(_) => self.shake(stream, fresh),
            Stage::Sealed(records) => {
                let mut content = Vec::new();
                records.open(fresh, &mut content);
                stream.handshake(&content)
            }
        }
    }

    /// The records, once: from here on the owner of the socket seals the stream's output and opens its input.
    pub fn take_records(&mut self) -> Option<Box<Records>> {
        match std::mem::replace(&mut self.stage, Stage::Passing) {
            Stage::Sealed(records) => Some(records),
            stage => {
                self.stage = stage;
                None
            }
        }
    }

    fn hear_called(&mut self, stream: &mut Stream) -> Result<Option<Identity>, String> {
        match self.opening.get(LENGTH_BYTES) {
            None => {}
            Some(&INVITATION) if !is_whole(&self.opening)? => {}
            Some(&INVITATION) => self.stage = Stage::Asked(ask(&mut stream.output.bytes).map_err(failure)?),
            Some(_) => return self.pass(stream),
        }
        Ok(None)
    }

    fn hear_caller(&mut self, stream: &mut Stream) -> Result<Option<Identity>, String> {
        if let Some(hello) = self.opening.strip_prefix(&MAGIC_TLS).map(<[u8]>::to_vec) {
            let (config, _) = OWN.as_ref().map_err(failure)?;
            self.stage = Stage::Shaking(Handshake::server(config.clone()).map_err(failure)?);
            return self.shake(stream, &hello);
        }
        if MAGIC_TLS.starts_with(&self.opening) || MAGIC.starts_with(&self.opening) {
            return Ok(None);
        }
        if !self.tls.is_required() {
            return self.pass(stream);
        }
        let hello = self.opening.strip_prefix(&MAGIC).filter(|_| matches!(self.stage, Stage::Opening));
        if is_whole(hello.ok_or(NO_TLS_THERE)?)? {
            let sentence = format!(
                "{} has --cluster_tls; give the calling side its --cluster_secret_file, and a release that knows this option.",
                self.local.identity.id
            );
            stream.output.put(&(sentence.len() as u32 + 1).to_le_bytes());
            stream.output.put(&[&[INVITATION], sentence.as_bytes()].concat());
            // The caller says no more before it has this answer.
            (self.stage, self.opening) = (Stage::Invited, Vec::new());
        }
        Ok(None)
    }

    /// Neither side wants TLS.
    fn pass(&mut self, stream: &mut Stream) -> Result<Option<Identity>, String> {
        self.stage = Stage::Passing;
        stream.handshake(&std::mem::take(&mut self.opening))
    }

    fn shake(&mut self, stream: &mut Stream, fresh: &[u8]) -> Result<Option<Identity>, String> {
        // After an error the stage is one that lets nothing through.
        let (Stage::Asked(mut handshake) | Stage::Shaking(mut handshake)) = std::mem::replace(&mut self.stage, Stage::Invited)
        else {
            return Ok(None);
        };
        if !handshake.feed(fresh, &mut stream.output.bytes).map_err(failure)? {
            self.stage = Stage::Shaking(handshake);
            return Ok(None);
        }
        let Established { mut records, content, certificate } = handshake.finish().map_err(failure)?;
        let certificate = if self.is_caller { certificate } else { OWN.as_ref().ok().map(|(_, own)| own.clone()) };
        let (key, certificate) = self.local.key.zip(certificate).ok_or(NO_TLS_THERE)?;
        self.local.key = Some(key_within_tls(&key, &certificate));
        self.tls.second_key = self.tls.second_key.map(|key| key_within_tls(&key, &certificate));
        records.send_first(std::mem::take(&mut stream.output.bytes));
        self.stage = Stage::Sealed(records);
        self.begin(stream);
        stream.handshake(&content)
    }

    /// Begins the handshake of nodes.
    fn begin(&self, stream: &mut Stream) {
        match (self.local.clone(), self.offer.clone()) {
            (local, Some(offer)) if self.is_caller => stream.call_with(local, offer),
            (local, Some(offer)) => *stream = Stream::called_with(local, offer).with_second_key(self.tls.second_key),
            (local, None) => stream.call(local),
        }
    }
}

const NO_TLS_THERE: &str = "the other side does not speak TLS between nodes, which --cluster_tls needs; give it the same \
                            --cluster_secret_file, and a release that knows this option.";

fn failure(error: impl std::fmt::Display) -> String {
    format!("TLS between nodes has failed ({error}); check that a node of pbcache has this address.")
}

fn key_within_tls(key: &[u8; 32], certificate: &[u8]) -> [u8; 32] {
    blake3::derive_key("pbcache peer handshake within TLS 1", &[key, certificate].concat())
}

/// Whether `bytes` begin with a whole message of the handshake.
fn is_whole(bytes: &[u8]) -> Result<bool, String> {
    match bytes.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
        Some(length) if length > PEER_HANDSHAKE_BYTES_MAX => Err(NO_TLS_THERE.into()),
        length => Ok(length.is_some_and(|length| LENGTH_BYTES + length <= bytes.len())),
    }
}

/// Writes a caller's first bytes.
fn ask(output: &mut Vec<u8>) -> Result<Handshake, Error> {
    let provider = super::provider();
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&version::TLS13])?;
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.enable_secret_extraction = true;
    config.resumption = Resumption::disabled();
    // An address, so that no name is sent.
    let mut handshake = Handshake::client(Arc::new(config), ServerName::from(Ipv4Addr::UNSPECIFIED))?;
    output.extend_from_slice(&MAGIC_TLS);
    handshake.feed(&[], output)?;
    Ok(handshake)
}

fn server_config() -> Result<(Arc<ServerConfig>, CertificateDer<'static>), Error> {
    let made = rcgen::generate_simple_self_signed(["pbcache".into()]).map_err(|error| Error::General(error.to_string()))?;
    let (certificate, key) = (made.cert.der().clone(), PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into()));
    let builder = ServerConfig::builder_with_provider(super::provider()).with_protocol_versions(&[&version::TLS13])?;
    let mut config = builder.with_no_client_auth().with_single_cert(vec![certificate.clone()], key)?;
    config.enable_secret_extraction = true;
    config.send_tls13_tickets = 0;
    Ok((Arc::new(config), certificate))
}

/// Takes every certificate whose key has signed the handshake. The macs of the nodes decide whether it is the right one.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("nodes speak TLS 1.3".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::handshake::NONCE_BYTES;

    fn local(key: Option<[u8; 32]>) -> Local {
        let identity = Identity {
            cluster: "pbcache".into(),
            id: "node".into(),
            incarnation: 1,
            view: 0,
            buckets: 0,
            redundancy: 0,
            together: 0,
            cores: 1,
            unix_ms: 0,
            target_core: 0,
        };
        Local { identity, key, nonce: [7; NONCE_BYTES], is_known: true }
    }

    fn rule(is_between_nodes: bool) -> ClusterTls {
        ClusterTls::of(&Settings { is_between_nodes, ..Settings::default() })
    }

    fn hello(tls: ClusterTls) -> Vec<u8> {
        let mut stream = Stream::silent(0);
        Upgrade::call(local(Some([1; 32])), None, tls, &mut stream).unwrap();
        stream.output.flatten()
    }

    #[test]
    fn callers_with_one_secret_each_follow_their_own_rule() {
        assert!(hello(rule(true)).starts_with(&MAGIC_TLS));
        assert!(hello(rule(false)).starts_with(&MAGIC));
    }

    #[test]
    fn a_node_that_requires_tls_answers_a_plain_hello_with_an_invitation() {
        for key in [Some([1; 32]), None] {
            let offer = Arc::new(Offer::new(crate::types::built_in(), 1 << 20));
            let (mut upgrade, mut stream) = Upgrade::called(local(key), offer, rule(true));
            assert!(upgrade.handshake(&mut stream, &hello(rule(false))).unwrap().is_none());
            assert_eq!(stream.output.flatten()[LENGTH_BYTES], INVITATION);
        }
    }
}
