//! The files that guarded servers of a table need: a certificate, its key, users and a password. They are made for one run.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

use crate::servers::server::quoted;

/// A folder that only its owner can read. Removed when dropped.
pub struct Secrets(PathBuf);

impl Secrets {
    pub fn make() -> Result<Self, String> {
        let folder = std::env::temp_dir().join(format!("loadgen-secrets-{:016x}", fastrand::u64(..)));
        let words = |error| format!("{} cannot be written, so set TMPDIR to another folder: {error}", folder.display());
        DirBuilder::new().mode(0o700).create(&folder).map_err(words)?;
        let secrets = Self(folder.clone());
        secrets.fill().map_err(words)?;
        Ok(secrets)
    }

    /// The file for the client's `Access`.
    pub fn password_file(&self) -> PathBuf {
        self.0.join("password")
    }

    /// `certificate`, `key` or `users`, as a word of a command line.
    pub fn word(&self, name: &str) -> String {
        quoted(&self.0.join(name).to_string_lossy())
    }

    fn fill(&self) -> io::Result<()> {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).map_err(io::Error::other)?;
        let password = format!("{:032x}", fastrand::u128(..));
        for (name, text) in [
            ("certificate", made.cert.pem()),
            ("key", made.signing_key.serialize_pem()),
            ("users", format!("user default off\nuser loadgen on >{password} ~key:* +@read +@write\n")),
            ("password", format!("loadgen:{password}\n")),
        ] {
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(self.0.join(name))?.write_all(text.as_bytes())?;
        }
        Ok(())
    }
}

impl Drop for Secrets {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
