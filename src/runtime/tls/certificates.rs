//! The certificate that clients see, and the authorities that their own are checked against: read from files, and read again.
//!
//! New handshakes take what was read last; connections keep their keys. Files that cannot be used leave the old certificate in place.
//!
//! Lives here: from files to configurations of rustls, and the sentences for wrong files. Not here: when files are read (`io::tls_acceptor`).

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use rustls::crypto::ring::Ticketer;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{Error, ServerConfig, version};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::authorities::Authorities;
use super::pem::Pem;
use super::{Clients, Settings};
use crate::runtime::os::clock::unix_ms;
use crate::runtime::os::text_file::{Kinds, TextFile};
use crate::sync::lock;

/// Longest file: a system's bundle of authorities has a quarter of it.
const FILE_BYTES_MAX: usize = 1 << 20;

/// The certificate of a node as it is now.
pub(crate) struct Certificates {
    settings: Settings,
    current: RwLock<Arc<Loaded>>,
    /// Why the files could not be used the last time. Its lock lets one thread read them at a time.
    trouble: Mutex<Option<String>>,
}

/// The configuration that was loaded from the files.
struct Loaded {
    /// Of their bytes.
    digest: blake3::Hash,
    /// By `Clients`; only the first without authorities. Each has its own key for tickets: a session is resumed under the rule that it began with.
    configs: Vec<Arc<ServerConfig>>,
    authorities: Option<Arc<Authorities>>,
    /// When the certificate is valid, in unix seconds.
    validity_s: (u64, u64),
    loaded_s: u64,
}

/// A file, with the option that names it.
struct File {
    option: &'static str,
    path: PathBuf,
    pem: Pem,
}

struct Files {
    chain: File,
    key: File,
    authorities: Option<File>,
}

impl Certificates {
    /// Reads the files for the first time. A certificate outside its time is only a warning: a cache that does not start helps nobody.
    ///
    /// # Errors
    /// One sentence about the file that cannot be used.
    pub fn load(settings: &Settings) -> Result<Arc<Self>, String> {
        let files = Files::read(settings)?;
        let loaded = files.load(settings)?;
        if let Err(sentence) = files.check_validity(&loaded) {
            log::warn!("{sentence}");
        }
        Ok(Arc::new(Self { settings: settings.clone(), current: RwLock::new(Arc::new(loaded)), trouble: Mutex::default() }))
    }

    /// Reads the files again, and uses them if they have changed. Logs a change, and each new kind of failure.
    ///
    /// # Errors
    /// As `load`, or the new certificate is outside its time. The old one stays.
    pub fn refresh(&self) -> Result<(), String> {
        let mut trouble = self.trouble();
        let result = self.replace();
        if let Err(sentence) = &result
            && trouble.as_ref() != Some(sentence)
        {
            log::warn!("the old certificate stays in use: {sentence}");
        }
        *trouble = result.clone().err();
        result
    }

    fn replace(&self) -> Result<(), String> {
        let files = Files::read(&self.settings)?;
        if files.digest() == self.current().digest {
            return Ok(());
        }
        let loaded = files.load(&self.settings)?;
        files.check_validity(&loaded)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
        log::info!("the certificate in {} is in use from now on", files.chain.path.display());
        Ok(())
    }

    /// The configuration for a new handshake.
    ///
    /// # Panics
    /// If clients are to be checked without authorities, which the options refuse.
    pub fn config(&self, clients: Clients) -> Arc<ServerConfig> {
        self.current().configs[clients as usize].clone()
    }

    /// Whether a client with this chain of certificates would pass a full handshake now.
    pub fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.current().authorities.as_ref().is_some_and(|authorities| authorities.accept(chain))
    }

    /// Seconds until the certificate ends; 0 after that.
    pub fn expiry_s(&self) -> u64 {
        self.current().validity_s.1.saturating_sub(unix_ms() / 1000)
    }

    /// Seconds since the certificate was taken into use.
    pub fn age_s(&self) -> u64 {
        (unix_ms() / 1000).saturating_sub(self.current().loaded_s)
    }

    /// Whether the files hold something else than what is in use, because they cannot be used.
    pub fn has_refresh_failed(&self) -> bool {
        self.trouble().is_some()
    }

    fn current(&self) -> Arc<Loaded> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn trouble(&self) -> MutexGuard<'_, Option<String>> {
        lock(&self.trouble)
    }
}

impl Files {
    fn read(settings: &Settings) -> Result<Self, String> {
        let chain = settings.certificate.as_deref().unwrap_or(Path::new(""));
        let key = settings.key.as_deref().map_or(("tls_cert", chain), |key| ("tls_key", key));
        Ok(Self {
            chain: File::read("tls_cert", chain)?,
            key: File::read(key.0, key.1)?,
            authorities: settings.authorities.as_deref().map(|path| File::read("tls_ca", path)).transpose()?,
        })
    }

    fn digest(&self) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        for file in [&self.chain, &self.key].into_iter().chain(&self.authorities) {
            hasher.update(blake3::hash(file.pem.bytes()).as_bytes());
        }
        hasher.finalize()
    }

    fn load(&self, settings: &Settings) -> Result<Loaded, String> {
        let (chain, key) = (self.chain.certificates()?, self.key.private_key()?);
        let leaf = Certificate::from_der(&chain[0]).map_err(|error| self.chain.damaged(error))?;
        let validity = leaf.tbs_certificate().validity();
        let authorities = self.authorities.as_ref().map(File::authorities).transpose()?;
        let rules = if authorities.is_none() { &Clients::ALL[..1] } else { &Clients::ALL };
        let configure = |&clients| {
            let verifier = authorities.clone().and_then(|authorities| authorities.verifier(clients));
            configure(settings, (chain.clone(), key.clone_key()), verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth))
        };
        Ok(Loaded {
            digest: self.digest(),
            configs: rules.iter().map(configure).collect::<Result<_, _>>().map_err(|error| self.explain(&error))?,
            authorities,
            validity_s: (validity.not_before.to_unix_duration().as_secs(), validity.not_after.to_unix_duration().as_secs()),
            loaded_s: unix_ms() / 1000,
        })
    }

    fn explain(&self, error: &Error) -> String {
        match error {
            Error::InconsistentKeys(_) => self.key.says(&format!(
                "holds a key that does not belong to the first certificate in {}; give the matching key, and put the node's own \
                 certificate first",
                self.chain.path.display()
            )),
            Error::InvalidCertificate(_) => self.chain.says(&format!(
                "holds a certificate that cannot be used ({error}); give one of X.509 version 3, with a subjectAltName"
            )),
            _ => self.key.says("holds a key that cannot be used; give RSA of 2048 to 4096 bits, ECDSA P-256 or P-384 with a named curve and its public part, or Ed25519"),
        }
    }

    fn check_validity(&self, loaded: &Loaded) -> Result<(), String> {
        match loaded.validity_s {
            (_, end) if end < loaded.loaded_s => Err(self.chain.says("holds a certificate that has expired; renew it")),
            (start, _) if loaded.loaded_s < start => {
                Err(self.chain.says("holds a certificate that is not valid yet; wait, or check this machine's clock"))
            }
            _ => Ok(()),
        }
    }
}

impl File {
    fn read(option: &'static str, path: &Path) -> Result<Self, String> {
        let text = TextFile::read(path, Kinds::Regular, FILE_BYTES_MAX).and_then(|stored| stored.text());
        Ok(Self { option, path: path.into(), pem: Pem::new(&text.map_err(|why| sentence_on(option, path, &why))?) })
    }

    /// At least one.
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        match self.pem.certificates().map_err(|why| self.says(why))? {
            found if found.is_empty() => Err(self.says("holds no certificate; name a PEM file with BEGIN CERTIFICATE")),
            found => Ok(found),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        let key = self.pem.private_key().map_err(|why| self.says(why))?;
        key.ok_or_else(|| self.says("holds no private key; give --tls_key a PEM file with BEGIN PRIVATE KEY"))
    }

    fn authorities(&self) -> Result<Arc<Authorities>, String> {
        Authorities::new(self.certificates()?).map(Arc::new).map_err(|error| self.damaged(error))
    }

    fn damaged(&self, why: impl std::fmt::Display) -> String {
        self.says(&format!("holds a damaged certificate ({why}); copy the file again"))
    }

    fn says(&self, rest: &str) -> String {
        sentence_on(self.option, &self.path, rest)
    }
}

fn sentence_on(option: &str, path: &Path, rest: &str) -> String {
    format!("--{option} {} {rest}.", path.display())
}

fn configure(
    settings: &Settings,
    (chain, key): (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>),
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, Error> {
    let versions = [&version::TLS13, &version::TLS12];
    let mut config = ServerConfig::builder_with_provider(super::provider())
        .with_protocol_versions(if settings.needs_1_3 { &versions[..1] } else { &versions })?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)?;
    config.enable_secret_extraction = true;
    // Sessions live in the clients' tickets, and cost the node no memory.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ticketer = Ticketer::new()?;
    config.send_tls13_tickets = 1;
    Ok(Arc::new(config))
}

/// The common name of a certificate's subject.
pub(in crate::runtime) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let name = Certificate::from_der(certificate).ok()?.tbs_certificate().subject().common_name().ok()??;
    Some(name.value().into_owned())
}
