//! A bucket of S3, or of a service like it, as an upstream: one object for each key.
//!
//! ```text
//!   s3://bucket/users/?region=eu-west-1                 user:7 -> https://bucket.s3.eu-west-1.amazonaws.com/users/user%3A7
//!   s3://bucket/?endpoint=http://10.0.0.9:9000          user:7 -> http://10.0.0.9:9000/bucket/user%3A7
//! ```
//!
//! Credentials come from a file or the environment. No metadata service is asked.
//!
//! Lives here: signed URLs, credentials, S3's error codes. Not here: sending, and what S3 shares with any web service (`http`).

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use percent_encoding::percent_decode_str;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use ureq::http::request::Builder;
use ureq::http::{Method, Request, StatusCode};

use super::address::Address;
use super::http::{Http, Service};
use super::lock;
use super::sources::Access;
use crate::upstream::{Change, Failure, Rule};

pub(super) struct S3 {
    address: Address,
    prefix_bytes: usize,
    bucket: Bucket,
    /// An object's name in front of the key, and behind it.
    front: String,
    back: String,
    /// With the time when they were read; `None` for a public bucket.
    credentials: Option<Mutex<(Credentials, Instant)>>,
    credentials_file: Option<PathBuf>,
}

pub(super) fn open(address: &Address, rule: &Rule, access: &Access, item_bytes_max: usize) -> Result<Http<S3>, String> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (back, query) = address.after.split_once('?').unwrap_or((&address.after, ""));
    let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let mut query: HashMap<_, _> = pairs.map(|(name, value)| (name, decoded(value))).collect();
    let mut setting =
        |name, variables: &[&str]| query.remove(name).or_else(|| variables.iter().find_map(|name| variable(name)));
    let region = setting("region", &["AWS_REGION", "AWS_DEFAULT_REGION"]);
    let endpoint = setting("endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
    let is_anonymous = setting("anonymous", &[]).is_some_and(|value| value == "yes");
    if !query.is_empty() || address.before.contains('?') {
        return Err("has an unknown setting in its URL; expected region=, endpoint= or anonymous=yes".into());
    }
    let bucket = bucket(&address.host, region, endpoint)?;
    let credentials = if is_anonymous { None } else { Some(credentials(access.credentials_file.as_deref())?) };
    let is_tls = bucket.base_url().scheme() == "https";
    let service = S3 {
        address: address.clone(),
        prefix_bytes: rule.prefix.len(),
        bucket,
        // The name is resolved as a relative URL: without the dot, a key such as `//host/` would choose the server.
        front: format!(".{}", decoded(&address.before)),
        back: decoded(back),
        credentials: credentials.map(|credentials| Mutex::new((credentials, Instant::now()))),
        credentials_file: access.credentials_file.clone(),
    };
    Http::new(service, is_tls, rule, access, item_bytes_max)
}

impl S3 {
    /// Another program may renew the file. While it cannot be read, the old credentials stay.
    fn current_credentials(&self) -> Option<Credentials> {
        let (credentials, read_at) = &mut *lock(self.credentials.as_ref()?);
        if let Some(path) = self.credentials_file.as_deref().filter(|path| read_at.elapsed() >= FILE_LIFE && path.is_file()) {
            *read_at = Instant::now();
            read_credentials(path).into_iter().for_each(|new| *credentials = new);
        }
        Some(credentials.clone())
    }
}

impl Service for S3 {
    const FLAGS: &str = "x-amz-meta-pbcache-flags";

    fn request(&self, method: Method, change: &Change<'_>) -> Option<Builder> {
        let name = str::from_utf8(self.address.name_of(change.key, self.prefix_bytes)?).ok()?;
        let object = format!("{}{name}{}", self.front, self.back);
        // rusty-s3 panics for a name that makes no URL.
        self.bucket.object_url(&object).ok().filter(|url| url.as_str().starts_with(self.bucket.base_url().as_str()))?;
        let (credentials, mut request) = (self.current_credentials(), Request::builder());
        let url = match method {
            Method::GET => self.bucket.get_object(credentials.as_ref(), &object).sign(SIGNATURE_LIFE),
            Method::DELETE => self.bucket.delete_object(credentials.as_ref(), &object).sign(SIGNATURE_LIFE),
            _ => {
                let mut put = self.bucket.put_object(credentials.as_ref(), &object);
                for (name, value) in [(Self::FLAGS, change.client_flags.into()), ("x-amz-meta-pbcache-version", change.version)]
                {
                    put.headers_mut().insert(name, value.to_string());
                    request = request.header(name, value);
                }
                put.sign(SIGNATURE_LIFE)
            }
        };
        Some(request.method(method).uri(url.as_str()))
    }

    /// Most errors of S3 concern the bucket or the credentials: they must neither look like an absent key nor drop a write.
    fn failure(&self, method: &Method, status: StatusCode, body: &[u8]) -> Option<Failure> {
        let body = String::from_utf8_lossy(body);
        let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_alphanumeric()).next());
        match code.unwrap_or_default() {
            "" if status == StatusCode::NOT_FOUND => None,
            "NoSuchKey" | "KeyTooLongError" | "EntityTooLarge" | "InvalidURI" | "InvalidObjectState" => None,
            code if code.ends_with("InvalidObjectName") => None,
            "AccessDenied" if method == Method::GET => Some(Failure::Unusable(
                "S3 answered AccessDenied; allow s3:GetObject, and s3:ListBucket for absent keys".into(),
            )),
            code => Some(Failure::Away(format!("S3 answered with status {} {code}", status.as_u16()))),
        }
    }
}

fn bucket(name: &str, region: Option<String>, endpoint: Option<String>) -> Result<Bucket, String> {
    let is_plain = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if !is_plain(name) || !region.as_deref().is_none_or(is_plain) {
        return Err("has a wrong bucket or region; write it as in s3://bucket/?region=eu-west-1".into());
    }
    let (endpoint, style) = match (endpoint, &region) {
        (Some(endpoint), _) => (format!("{}/", endpoint.trim_end_matches('/')), UrlStyle::Path),
        // Amazon's certificate does not cover a bucket with a dot as a host.
        (None, Some(region)) => (
            format!("https://s3.{region}.amazonaws.com"),
            if name.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost },
        ),
        (None, None) => return Err("has no region; add ?region=NAME or ?endpoint=URL, or set AWS_REGION".into()),
    };
    let region = region.unwrap_or_else(|| "us-east-1".into());
    let bucket = endpoint.parse().ok().and_then(|endpoint| Bucket::new(endpoint, style, name.to_string(), region).ok());
    bucket.ok_or_else(|| "has a wrong endpoint; write it as in ?endpoint=https://10.0.0.9:9000".into())
}

fn credentials(file: Option<&Path>) -> Result<Credentials, String> {
    let Some(path) = file else {
        return credentials_of(|name| variable(&name.to_ascii_uppercase())).ok_or_else(|| {
            "has no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give --upstream_credentials".into()
        });
    };
    read_credentials(path).map_err(|why| format!("cannot use --upstream_credentials {}: {why}", path.display()))
}

/// The profile of `AWS_PROFILE`, or `[default]`. Lines in front of the first section belong to every profile.
fn read_credentials(path: &Path) -> Result<Credentials, String> {
    let bytes = std::fs::File::open(path).and_then(|file| super::sources::read_value(file, 0, FILE_BYTES_MAX));
    let bytes = bytes.map_err(|error| format!("{error}; check the path and its permissions"))?.unwrap_or_default();
    let (text, profile) = (String::from_utf8_lossy(&bytes), variable("AWS_PROFILE").unwrap_or_else(|| "default".into()));
    let (mut values, mut is_wanted) = (HashMap::new(), true);
    for line in text.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[') {
            is_wanted = section.trim_end_matches(']').trim() == profile;
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_wanted) {
            values.insert(name.trim().to_ascii_lowercase(), value.trim().to_string());
        }
    }
    credentials_of(|name| values.get(name).cloned())
        .ok_or_else(|| format!("write aws_access_key_id and aws_secret_access_key under [{profile}]"))
}

fn credentials_of(value: impl Fn(&str) -> Option<String>) -> Option<Credentials> {
    let (id, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(match value("aws_session_token") {
        Some(token) => Credentials::new_with_token(id, secret, token),
        None => Credentials::new(id, secret),
    })
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// As long as the clocks of a client and of S3 may differ.
const SIGNATURE_LIFE: Duration = Duration::from_secs(900);
const FILE_LIFE: Duration = Duration::from_secs(1);
const FILE_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_names_amazons_host() {
        let url = |name| bucket(name, Some("eu-west-1".into()), None).unwrap().base_url().to_string();
        assert_eq!(url("shop"), "https://shop.s3.eu-west-1.amazonaws.com/");
        assert_eq!(url("a.b"), "https://s3.eu-west-1.amazonaws.com/a.b/");
        assert!(bucket("shop", None, None).is_err() && bucket("shop", Some("a/".into()), None).is_err());
    }
}
