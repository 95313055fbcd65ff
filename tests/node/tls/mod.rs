//! Nodes that speak TLS, with rustls as the client: it also checks the records, which the node makes without rustls.
//!
//! Lives here: certificates made for one test, and clients. Not here: what is tested (`traffic`, `setup`, `certificates`), TLS between nodes (`cluster`).

mod certificates;
mod setup;
mod traffic;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use support::node::{Client, Node};

use crate::disk::folder::{PATIENCE, Site};

const ENGINES: [&str; 2] = ["pump", "epoll"];

type Secure = Client<StreamOwned<ClientConnection, TcpStream>>;

/// An authority and a folder: `ca.pem`, and `NAME.pem` with `NAME.key` for each certificate, first of all for `node`.
pub struct Authority {
    site: Site,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let authority = Self { site: Site::new(), issuer };
        authority.write("ca.pem", &authority.issuer.pem());
        authority.issue("node", 2200);
        authority
    }

    /// A certificate for 127.0.0.1 with this common name, which ends in this year.
    fn issue(&self, name: &str, year: i32) -> CertificateDer<'static> {
        self.issue_with(name, |params| params.not_after = rcgen::date_time_ymd(year, 1, 1))
    }

    fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
        let (mut params, key) = (CertificateParams::new(["127.0.0.1".into()]).unwrap(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        self.write(&format!("{name}.key"), &key.serialize_pem());
        self.write(&format!("{name}.pem"), &certificate.pem());
        certificate.der().clone()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.site.root.join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
        std::fs::set_permissions(self.path(name), std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    }

    /// Options in which `@` stands for the folder.
    pub fn expand(&self, options: &str) -> String {
        options.replace('@', &format!("{}/", self.site.root.display()))
    }

    /// A node with the certificate `node`.
    fn start(&self, options: &str) -> Node {
        let options = self.expand(&format!("--tls_cert @node.pem --tls_key @node.key {options}"));
        Node::start(&options.split_whitespace().collect::<Vec<_>>())
    }

    /// A client that trusts this authority, and may show a certificate of some authority.
    fn config(&self, provider: CryptoProvider, own: Option<(&Self, &str)>) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions().unwrap();
        let builder = builder.with_root_certificates(roots);
        let Some((authority, name)) = own else { return builder.with_no_client_auth().into() };
        let certificate = CertificateDer::from_pem_file(authority.path(&format!("{name}.pem"))).unwrap();
        let key = PrivateKeyDer::from_pem_file(authority.path(&format!("{name}.key"))).unwrap();
        builder.with_client_auth_cert(vec![certificate], key).unwrap().into()
    }

    fn connect(&self, port: u16) -> Secure {
        connect(self.config(provider(), None), port)
    }

    /// A client whose handshake is over, so that it may be silent for any time.
    fn open(&self, port: u16) -> Secure {
        let mut client = self.connect(port);
        client.stream.conn.complete_io(&mut client.stream.sock).unwrap();
        client.stream.flush().unwrap();
        client
    }
}

#[allow(deprecated, reason = "the node's own provider")]
fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The handshake comes with the first request.
fn connect(config: Arc<ClientConfig>, port: u16) -> Secure {
    let connection = ClientConnection::new(config, "127.0.0.1".try_into().unwrap()).unwrap();
    Client { stream: StreamOwned::new(connection, plain(port).stream) }
}

fn plain(port: u16) -> Client {
    let client = Client::new(TcpStream::connect(("127.0.0.1", port)).unwrap());
    client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
    client.stream.set_write_timeout(Some(PATIENCE)).unwrap();
    client
}

/// The error that a client gets for its first request.
#[track_caller]
fn refusal(mut client: Secure) -> String {
    let asked = client.stream.write_all(b"mn\r\n").and_then(|()| client.stream.read(&mut [0; 8]));
    asked.expect_err("the client is served").to_string()
}

/// Reads to the end, which must be the one that TLS vouches for.
#[track_caller]
fn rest(client: &mut Secure) -> String {
    std::io::read_to_string(&mut client.stream).expect("close_notify")
}
