//! Uses a bucket of S3, or of a compatible service, as an upstream: each key has one object.
//!
//! ```text
//!   s3://bucket/users/?region=eu-west-1                 user:7 -> https://bucket.s3.eu-west-1.amazonaws.com/users/user%3A7
//!   s3://bucket/?endpoint=http://10.0.0.9:9000          user:7 -> http://10.0.0.9:9000/bucket/user%3A7
//! ```
//!
//! Flags, version and expiry are metadata of the object, so its bytes are the value. `keys` gets the credentials, and
//! `signature` signs the requests.
//!
//! Lives here: URLs, headers, S3's error codes. Not here: sending, and the handling that S3 shares with any web service (`http`).

mod keys;
mod signature;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;

use base64::Engine;
use percent_encoding::percent_decode_str;
use rusty_s3::{Bucket, UrlStyle};
use ureq::http::request::Builder;
use ureq::http::{HeaderMap, Method, Request, StatusCode};

use self::keys::{Keys, variable};
use self::signature::{Unsigned, sha256, sign};
use super::address::Address;
use super::connections;
use super::credentials::{self, Renewed};
use super::http::{Http, Service, number};
use super::sources::Access;
use crate::runtime::os::clock::unix_ms;
use crate::upstream::{Change, Failure, Rule};

pub(super) struct S3 {
    address: Address,
    prefix_bytes: usize,
    bucket: Bucket,
    /// `front` and `back` are the parts of an object's name before and after the key.
    front: String,
    back: String,
    /// `None` for a public bucket.
    keys: Option<Renewed<Keys>>,
    credentials_file: Option<PathBuf>,
    sends_checksum: bool,
    sends_empty_steps: bool,
    is_conditional: bool,
}

pub(super) fn open(address: &Address, rule: &Rule, access: &Access, item_bytes_max: usize) -> Result<Http<S3>, String> {
    let service = S3::new(address, rule, access)?;
    let agent = connections::agent(service.bucket.base_url().as_str(), None, rule, access)?;
    Ok(Http::new(service, agent, rule, item_bytes_max))
}

impl S3 {
    fn new(address: &Address, rule: &Rule, access: &Access) -> Result<Self, String> {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (back, query) = address.after.split_once('?').unwrap_or((&address.after, ""));
        let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let mut query: HashMap<_, _> = pairs.map(|(name, value)| (name, decoded(value))).collect();
        let mut setting =
            |name, variables: &[&str]| query.remove(name).or_else(|| variables.iter().find_map(|name| variable(name)));
        let region = setting("region", &["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let endpoint = setting("endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        let style = setting("style", &[]);
        let [is_anonymous, sends_checksum, is_conditional] =
            ["anonymous", "checksum", "conditional"].map(|name| yes_or_no(name, setting(name, &[])));
        if !query.is_empty() || address.before.contains('?') {
            return Err(
                "has an unknown setting in its URL; expected region=, endpoint=, style=, checksum=, conditional= or anonymous="
                    .into(),
            );
        }
        let bucket = bucket(&address.host, region, endpoint, style.as_deref())?;
        let keys = match (is_anonymous?, access.credentials_file.as_deref()) {
            (Some(true), _) => None,
            (_, Some(path)) => Some(Keys::of_file(path, None).map_err(|why| credentials::unusable(path, &why))?),
            (_, None) => Some(Keys::of_environment().ok_or(
                "has no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give --upstream_credentials",
            )?),
        };
        let host = bucket.base_url().host_str().unwrap_or_default();
        let is_amazon = host.ends_with(".amazonaws.com") || host.ends_with(".amazonaws.com.cn");
        Ok(Self {
            address: address.clone(),
            prefix_bytes: rule.prefix.len(),
            bucket,
            front: decoded(address.before.strip_prefix('/').unwrap_or(&address.before)),
            back: decoded(back),
            keys: keys.map(Renewed::new),
            credentials_file: access.credentials_file.clone(),
            // Other services may refuse a header that they do not know. The signature covers the value's hash anyway.
            sends_checksum: sends_checksum?.unwrap_or(is_amazon),
            sends_empty_steps: rule.sends_empty_steps || is_amazon,
            is_conditional: is_conditional?.unwrap_or(false),
        })
    }
}

impl Service for S3 {
    const FLAGS: &str = "x-amz-meta-pbcache-flags";
    const STORES_CODING: bool = true;

    fn may_write(&self, key: &[u8]) -> bool {
        let Some(name) = self.address.name_of(key, self.prefix_bytes) else { return false };
        let name_bytes = self.front.len() + name.len() + self.back.len();
        str::from_utf8(name).is_ok()
            && name_bytes <= NAME_BYTES_MAX
            && (self.sends_empty_steps || !self.address.has_empty_step(name))
    }

    fn request(&self, method: Method, change: &Change<'_>) -> Option<Builder> {
        let name = str::from_utf8(self.address.name_of(change.key, self.prefix_bytes)?).ok()?;
        let url = self.bucket.object_url(&format!("{}{name}{}", self.front, self.back));
        // A step `..` could leave the bucket.
        if !url.as_str().starts_with(self.bucket.base_url().as_str()) {
            return None;
        }
        let (host, body_hash) = (url.host_str()?, sha256(change.value.unwrap_or_default()));
        let mut headers = BTreeMap::from([("host", url.port().map_or(host.into(), |port| format!("{host}:{port}")))]);
        if method == Method::PUT {
            headers.insert(Self::FLAGS, change.client_flags.to_string());
            headers.insert("x-amz-meta-pbcache-version", change.version.to_string());
            headers.extend(change.expires_unix_ms.map(|unix_ms| (EXPIRES_MS, unix_ms.to_string())));
            // A bucket with Object Lock accepts no object without a checksum.
            let checksum = || ("x-amz-checksum-sha256", base64::engine::general_purpose::STANDARD.encode(body_hash));
            headers.extend(self.sends_checksum.then(checksum));
        }
        if let Some(keys) = &self.keys {
            let path = self.credentials_file.as_deref().unwrap_or("".as_ref());
            let keys = keys.current(path, Keys::has_ended, |old| Keys::of_file(path, Some(old)));
            let unsigned = Unsigned { method: method.as_str(), path: url.path(), body_hash, headers };
            headers = sign(unsigned, &keys, self.bucket.region(), unix_ms() / 1000);
        }
        let request = Request::builder().method(method).uri(url.as_str());
        Some(headers.into_iter().fold(request, |request, (name, value)| request.header(name, value)))
    }

    fn expiry(headers: &HeaderMap) -> Option<u64> {
        number(headers, EXPIRES_MS)
    }

    fn is_conditional(&self) -> bool {
        self.is_conditional
    }

    /// Classifies an error of S3. Most concern the bucket or the credentials, and must neither look like an absent key nor end
    /// a write.
    fn failure(&self, method: &Method, status: StatusCode, body: &[u8]) -> Option<Failure> {
        let body = String::from_utf8_lossy(body);
        let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_alphanumeric()).next());
        match code.unwrap_or_default() {
            "" if status == StatusCode::NOT_FOUND => None,
            "NoSuchKey" | "KeyTooLongError" | "EntityTooLarge" | "InvalidURI" | "InvalidObjectState" => None,
            "PreconditionFailed" | "ConditionalRequestConflict" => None,
            code if code.ends_with("InvalidObjectName") => None,
            "AccessDenied" if method == Method::GET => Some(Failure::Unusable(
                "S3 answered AccessDenied; allow s3:GetObject, and s3:ListBucket for absent keys".into(),
            )),
            code => Some(Failure::Away(format!("S3 answered with status {} {code}", status.as_u16()))),
        }
    }
}

fn yes_or_no(name: &str, value: Option<String>) -> Result<Option<bool>, String> {
    match value.as_deref() {
        None => Ok(None),
        Some("yes" | "true" | "1") => Ok(Some(true)),
        Some("no" | "false" | "0" | "") => Ok(Some(false)),
        Some(_) => Err(format!("has a wrong {name}= in its URL; expected yes or no")),
    }
}

fn bucket(name: &str, region: Option<String>, endpoint: Option<String>, style: Option<&str>) -> Result<Bucket, String> {
    let is_plain = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if !is_plain(name) || !region.as_deref().is_none_or(is_plain) {
        return Err("has a wrong bucket or region; write it as in s3://bucket/?region=eu-west-1".into());
    }
    let style = match style {
        Some("path") => UrlStyle::Path,
        Some("host") => UrlStyle::VirtualHost,
        Some(_) => return Err("has a wrong style= in its URL; expected path or host".into()),
        // Amazon's certificate does not cover a bucket with a dot as a host.
        None if endpoint.is_some() || name.contains('.') => UrlStyle::Path,
        None => UrlStyle::VirtualHost,
    };
    let endpoint = match (endpoint, &region) {
        (Some(endpoint), _) => format!("{}/", endpoint.trim_end_matches('/')),
        (None, Some(region)) if region.starts_with("cn-") => format!("https://s3.{region}.amazonaws.com.cn"),
        (None, Some(region)) => format!("https://s3.{region}.amazonaws.com"),
        (None, None) => return Err("has no region; add ?region=NAME or ?endpoint=URL, or set AWS_REGION".into()),
    };
    let region = region.unwrap_or_else(|| "us-east-1".into());
    let bucket = endpoint.parse().ok().and_then(|endpoint| Bucket::new(endpoint, style, name.to_string(), region).ok());
    bucket.ok_or_else(|| {
        "has a wrong endpoint; write it as in ?endpoint=https://10.0.0.9:9000, and with style=host as a name".into()
    })
}

const EXPIRES_MS: &str = "x-amz-meta-pbcache-expires-ms";
/// The longest name of an object.
const NAME_BYTES_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::OwnedChange;

    #[test]
    fn region_endpoint_and_style_name_the_host() {
        let url = |name, region: &str, endpoint: Option<&str>, style| {
            bucket(name, Some(region.into()), endpoint.map(String::from), style).map(|bucket| bucket.base_url().to_string())
        };
        assert_eq!(url("shop", "eu-west-1", None, None).unwrap(), "https://shop.s3.eu-west-1.amazonaws.com/");
        assert_eq!(url("a.b", "eu-west-1", None, None).unwrap(), "https://s3.eu-west-1.amazonaws.com/a.b/");
        assert_eq!(url("shop", "cn-north-1", None, Some("path")).unwrap(), "https://s3.cn-north-1.amazonaws.com.cn/shop/");
        assert_eq!(url("shop", "r", Some("https://s3.test:9"), Some("host")).unwrap(), "https://shop.s3.test:9/");
        assert!(url("shop", "r", Some("http://127.0.0.1:9"), Some("host")).is_err());
        assert!(bucket("shop", None, None, None).is_err() && url("shop", "a/", None, None).is_err());
    }

    /// Buckets hold objects under these names, so no release of the library that builds the URL may change them.
    #[test]
    fn a_key_keeps_the_name_of_its_object() {
        let path_of = |template: &str, key: &str| {
            let address = Address::parse(&format!("s3://shop{template}")).unwrap();
            let s3 = S3::new(&address, &Rule::new(b"k:"), &Access::default()).unwrap();
            let change = OwnedChange { key: key.as_bytes().into(), ..OwnedChange::default() };
            let url = s3.request(Method::GET, &change.as_change())?.uri_ref().unwrap().to_string();
            Some(url.strip_prefix("http://127.0.0.1:9/shop/").unwrap().to_string())
        };
        let check = |template: &str, key: &str, path: Option<&str>| {
            let template = format!("{template}?endpoint=http://127.0.0.1:9&anonymous=yes");
            assert_eq!(path_of(&template, key).as_deref(), path, "{key} in {template}");
        };
        check("", "k:a", Some("k%3Aa"));
        check("/x%20y/{rest}.json", "k:a/b", Some("x%20y/a/b.json"));
        check("//{rest}", "k:a", Some("/a"));
        check("/{rest}", "k:/a", Some("/a"));
        check("/{rest}", "k://host/a/", Some("//host/a/"));
        check("/{rest}", "k:%2e%2e/?#+\\é~", Some("%252e%252e/%3F%23%2B%5C%C3%A9~"));
        check("/x/../y/{rest}", "k:a", Some("y/a"));
        check("/{rest}", "k:../a", None);
        check("/../{rest}", "k:a", None);
    }
}
