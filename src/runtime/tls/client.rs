//! The TLS settings of a tool that connects to a node, or to another server.
//!
//! `openssl req -x509` marks every certificate as an authority's, and webpki takes no such certificate from a server. So a certificate
//! that the file of authorities holds itself is taken for its names. The handshake still proves that the server has its key.
//!
//! Lives here: files to a configuration. Not here: the connection (`node::tools::transfer`), a node's side (`certificates`).

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::authorities::check_validity;
use super::pem::Pem;
use crate::runtime::os::text_file::{Kinds, TextFile};

/// PEM files.
pub(crate) struct Files<'a> {
    /// Without it, the machine's authorities are trusted.
    pub authorities: Option<&'a Path>,
    pub certificate: Option<&'a Path>,
    /// Without it, the key is in the certificate's file.
    pub key: Option<&'a Path>,
}

/// The error is a sentence with its remedy.
pub(crate) fn config(files: &Files<'_>) -> Result<Arc<ClientConfig>, String> {
    let listed = match files.authorities {
        Some(path) => read(path, Pem::certificates)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(listed.iter().cloned());
    let webpki = WebPkiServerVerifier::builder_with_provider(roots.into(), super::provider()).build();
    let webpki =
        webpki.map_err(|_| "there is no CA certificate to trust; give a PEM file with one, or install ca-certificates")?;
    let builder = ClientConfig::builder_with_provider(super::provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier { listed, webpki }));
    let Some(certificate) = files.certificate else { return Ok(builder.with_no_client_auth().into()) };
    let key_file = files.key.unwrap_or(certificate);
    let key = read(key_file, |pem| pem.private_key()?.ok_or("holds no private key; give the key's PEM file"))?;
    let config = builder.with_client_auth_cert(read(certificate, Pem::certificates)?, key);
    config.map(Arc::new).map_err(|_| {
        format!("{} and {} are no pair; give a certificate and its key", certificate.display(), key_file.display())
    })
}

fn read<T>(path: &Path, pick: fn(&Pem) -> Result<T, &'static str>) -> Result<T, String> {
    let text = TextFile::read(path, Kinds::AlsoPipes, FILE_BYTES_MAX).and_then(|file| file.text());
    text.and_then(|text| Ok(pick(&Pem::new(&text))?)).map_err(|why| format!("{} {why}", path.display()))
}

#[derive(Debug)]
struct Verifier {
    listed: Vec<CertificateDer<'static>>,
    webpki: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = self.webpki.verify_server_cert(own, others, name, ocsp, now);
        if verdict.is_ok() || !self.listed.iter().any(|listed| listed[..] == own[..]) {
            return verdict;
        }
        verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
        check_validity(own, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

/// A bundle of all public authorities has a quarter of this.
const FILE_BYTES_MAX: usize = 1 << 20;
