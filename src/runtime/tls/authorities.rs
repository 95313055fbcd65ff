//! The check of a client's certificate against `--tls_ca`.
//!
//! `openssl req -x509` marks every certificate as an authority's, and webpki takes no such certificate from a client. So a certificate that
//! `--tls_ca` holds itself is taken while it is valid, as OpenSSL does. The handshake still proves that the client has its key.
//!
//! Lives here: that check. Not here: files (`certificates`), the user that a certificate names (`io::tls_acceptor`).

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::Clients;

/// The certificates of `--tls_ca`.
#[derive(Debug)]
pub(in crate::runtime) struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    webpki: Arc<dyn ClientCertVerifier>,
}

/// The authorities with the rule of a listener.
#[derive(Debug)]
struct Verifier {
    authorities: Arc<Authorities>,
    is_mandatory: bool,
}

impl Authorities {
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        certificates.iter().try_for_each(|root| roots.add(root.clone()))?;
        let webpki = WebPkiClientVerifier::builder_with_provider(roots.into(), super::provider()).build();
        Ok(Self { certificates, webpki: webpki.map_err(|error| Error::General(error.to_string()))? })
    }

    /// `None` where clients are not asked for a certificate.
    pub fn verifier(self: Arc<Self>, clients: Clients) -> Option<Arc<dyn ClientCertVerifier>> {
        let verifier = Verifier { authorities: self, is_mandatory: clients == Clients::Must };
        (clients != Clients::No).then(|| Arc::new(verifier) as _)
    }

    /// Whether a chain, which begins with the client's own certificate, is valid now.
    pub fn accept(&self, chain: &[CertificateDer<'_>]) -> bool {
        chain.split_first().is_some_and(|(own, others)| self.verify(own, others, UnixTime::now()).is_ok())
    }

    fn verify(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verdict = self.webpki.verify_client_cert(own, others, now);
        if verdict.is_ok() || !self.certificates.iter().any(|listed| listed[..] == own[..]) {
            return verdict;
        }
        check_validity(own, now).map(|()| ClientCertVerified::assertion())
    }
}

/// Checks only the two dates of a certificate.
pub(super) fn check_validity(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), Error> {
    let certificate = Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let validity = certificate.tbs_certificate().validity();
    match now.as_secs() {
        now_s if now_s < validity.not_before.to_unix_duration().as_secs() => Err(CertificateError::NotValidYet.into()),
        now_s if now_s > validity.not_after.to_unix_duration().as_secs() => Err(CertificateError::Expired.into()),
        _ => Ok(()),
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authorities.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.authorities.verify(own, others, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.webpki.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.webpki.supported_verify_schemes()
    }
}
