//! Opens the source that the options name for an upstream, and has the helpers that the built-in sources share.
//!
//! Lives here: the way from an address to its `Upstream`. Not here: each source's own work (`web`, `folder`, `s3`).

use std::fmt;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use super::address::{Address, Scheme};
use super::folder::{Folder, Mark};
use super::http::{Http, Service};
use super::revalidation::Revalidate;
use super::web;
use crate::upstream::{Failure, Rule, Upstream, WriteMode};

/// The store that holds the keys of a rule. `Display` and `Debug` show no secret.
#[derive(Clone)]
pub(crate) enum Source {
    BuiltIn(Address),
    Program(Arc<dyn Upstream>),
}

/// The settings with which built-in sources reach their servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Access {
    /// `--upstream_ca`.
    pub ca_file: Option<PathBuf>,
    /// `--upstream_credentials`.
    pub credentials_file: Option<PathBuf>,
    /// `--upstream_proxy`: the environment names the proxy.
    pub uses_proxy: bool,
}

/// A source that is ready for calls.
pub(super) struct Opened {
    pub upstream: Arc<dyn Upstream>,
    /// Whether loads are batched. False if the keys of one call would be read one after another, because separate calls run in
    /// parallel.
    pub batches_loads: bool,
    pub mark: Option<Mark>,
    /// The same source, if it speaks HTTP.
    pub revalidator: Option<Arc<dyn Revalidate>>,
}

impl Opened {
    fn of(upstream: Arc<dyn Upstream>) -> Self {
        Self { upstream, batches_loads: false, mark: None, revalidator: None }
    }

    fn of_http<S: Service>(http: Http<S>) -> Self {
        let http = Arc::new(http);
        Self { revalidator: Some(http.clone()), ..Self::of(http) }
    }
}

impl Source {
    /// The default settings of a rule with this source.
    pub fn defaults(&self) -> Rule {
        match self {
            Self::BuiltIn(address) if address.scheme != Scheme::File => Rule { threads: WEB_THREADS, ..Rule::new(b"") },
            _ => Rule::new(b""),
        }
    }

    /// Reads the files that the source needs, and sends nothing. The error is the end of a sentence.
    pub(super) fn open(&self, rule: &Rule, access: &Access, item_bytes_max: usize) -> Result<Opened, String> {
        let address = match self {
            Self::Program(upstream) if rule.write != WriteMode::No && !upstream.takes_writes() => {
                return Err("takes no writes; remove the setting write, or implement Upstream::write".into());
            }
            Self::Program(upstream) => return Ok(Opened { batches_loads: true, ..Opened::of(upstream.clone()) }),
            Self::BuiltIn(address) => address,
        };
        match address.scheme {
            Scheme::Http | Scheme::Https => web::open(address, rule, access, item_bytes_max).map(Opened::of_http),
            Scheme::File => {
                let folder = Folder::open(address, rule, item_bytes_max)?;
                Ok(Opened { mark: folder.mark(), ..Opened::of(Arc::new(folder)) })
            }
            #[cfg(feature = "s3")]
            Scheme::S3 => super::s3::open(address, rule, access, item_bytes_max).map(Opened::of_http),
            #[cfg(not(feature = "s3"))]
            Scheme::S3 => Err("needs the cargo feature `s3`; use a build that has it".into()),
        }
    }
}

impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::BuiltIn(one), Self::BuiltIn(other)) => one == other,
            (Self::Program(one), Self::Program(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

impl Eq for Source {}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BuiltIn(address) => fmt::Display::fmt(address, formatter),
            Self::Program(_) => formatter.write_str("program"),
        }
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

/// Reads a value whose length may have been announced. Stops reading and returns `None` if the value exceeds `bytes_max`.
pub(super) fn read_value(reader: impl Read, announced_bytes: u64, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
    if announced_bytes > bytes_max as u64 {
        return Ok(None);
    }
    let mut bytes = Vec::with_capacity(announced_bytes as usize);
    reader.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= bytes_max).then_some(bytes))
}

pub(super) fn too_large(bytes_max: usize) -> Failure {
    Failure::Unusable(format!("a value is larger than {bytes_max} bytes; raise --max_item_size"))
}

/// The default number of threads for HTTP and S3. A request loads one key and mostly waits: 64 at once load 1,000 keys of 60 ms
/// each within the default `timeout_ms`.
const WEB_THREADS: u32 = 64;

/// The reason for refusing a write whose key has no name at the source.
pub(super) const NO_NAME: &str = "the key cannot be a name at the upstream";
