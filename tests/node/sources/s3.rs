//! S3 as an upstream, against a mock that checks each signature with code of its own (AWS Signature Version 4, query string).

use std::collections::BTreeMap;
use std::fs;

use percent_encoding::percent_decode_str;
use ring::{digest, hmac};

use super::{Cache, PATIENT, refusal};
use crate::folder::{Site, until};
use crate::mock_upstream::{Call, MockUpstream};

const ENVIRONMENT: &[(&str, &str)] = &[("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hush")];

fn is_signed(call: &Call, secret: &str) -> Option<bool> {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mac = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec();
    let (path, query) = call.target.split_once('?')?;
    let mut query: BTreeMap<_, _> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
    let signature = query.remove("X-Amz-Signature")?;
    let value = |name| Some(percent_decode_str(query.get(name)?).decode_utf8_lossy().into_owned());
    let (names, credential) = (value("X-Amz-SignedHeaders")?, value("X-Amz-Credential")?);
    let scope = credential.strip_prefix("id/").filter(|scope| scope.ends_with("/north/s3/aws4_request"))?;
    let headers: String = names.split(';').map(|name| format!("{name}:{}\n", call.headers[name])).collect();
    let pairs: Vec<_> = query.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let request = format!("{}\n{path}\n{}\n{headers}\n{names}\nUNSIGNED-PAYLOAD", call.method, pairs.join("&"));
    let hash = hex(digest::digest(&digest::SHA256, request.as_bytes()).as_ref());
    let key = scope.split('/').fold(format!("AWS4{secret}").into_bytes(), |key, step| mac(&key, step));
    let has_unsigned = call.headers.keys().any(|name| name.starts_with("x-amz-") && !names.contains(name));
    Some(!has_unsigned && signature == hex(&mac(&key, &format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{hash}", value("X-Amz-Date")?))))
}

/// A bucket `shop` with the secret `hush`.
fn bucket() -> MockUpstream {
    let mock = MockUpstream::start();
    mock.script(|call, output| {
        let (status, code) = match is_signed(call, "hush") {
            Some(true) if call.target.starts_with("/shop/") => return Ok(false),
            Some(true) => (404, "NoSuchBucket"),
            _ => (403, "SignatureDoesNotMatch"),
        };
        write!(output, "HTTP/1.1 {status} No\r\nConnection: close\r\n\r\n<Error><Code>{code}</Code></Error>").map(|()| true)
    });
    mock
}

fn option(mock: &MockUpstream, rule: &str, place: &str) -> String {
    format!("--upstream {rule}{PATIENT}/write=through=s3://{place}?region=north&endpoint={}", mock.url())
}

#[test]
fn objects_are_read_written_and_deleted_with_valid_signatures() {
    let (mock, key) = (bucket(), "k:é+%?");
    let environment = [ENVIRONMENT, &[("AWS_SESSION_TOKEN", "a/b+c=")]].concat();
    let mut cache = Cache::start_in(&[option(&mock, "k", "shop/v1"), option(&mock, "gone", "other")].join(" "), &environment);
    mock.put(key, "v");
    mock.set_headers(&["x-amz-meta-pbcache-flags: 3"]);
    assert_eq!((cache.get(key).as_deref(), cache.get("k:absent")), (Some("3 v"), None));
    assert_eq!((cache.set(key, 9, "new").as_str(), mock.value(key).as_deref()), ("STORED", Some("new")));
    cache.client.ask(format!("delete {key}\r\n"), "DELETED\r\n");
    assert_eq!((mock.value(key), cache.figure("k", "last_failure")), (None, String::new()));
    let put = mock.calls().into_iter().find(|call| call.method == "PUT").unwrap();
    assert!(put.target.starts_with("/shop/v1/k%3A%C3%A9%2B%25%3F?") && put.target.contains("Token=a%2Fb%2Bc%3D"), "{put:?}");
    assert_eq!(put.headers["x-amz-meta-pbcache-flags"], "9");
    cache.fails("gone", "NoSuchBucket");
}

#[test]
fn a_key_chooses_neither_server_nor_bucket() {
    let (mock, elsewhere) = (bucket(), MockUpstream::start());
    let mut cache = Cache::start_in(&option(&mock, "k", "shop/{rest}"), ENVIRONMENT);
    for rest in [&format!("//127.0.0.1:{}/x", elsewhere.port), &elsewhere.url(), "/other/x", "../other/x", "%2E%2E/x"] {
        assert_eq!(cache.get(&format!("k{rest}")), None);
    }
    assert!(mock.calls().iter().all(|call| call.target.starts_with("/shop/")), "{:?}", mock.calls());
    assert_eq!((mock.calls().len(), elsewhere.calls().len(), cache.figure("k", "loads_absent")), (4, 0, "5".into()));
}

#[test]
fn credentials_come_from_a_file_that_may_be_renewed() {
    let (mock, site) = (bucket(), Site::new());
    let (path, upstream) = (site.root.join("credentials"), option(&mock, "k", "shop"));
    let options = format!("{upstream} --upstream_credentials {}", path.display());
    assert!(refusal(&upstream).contains("has no credentials; set AWS_ACCESS_KEY_ID"));
    fs::write(&path, "[other]\naws_access_key_id = id\naws_secret_access_key = hush\n").unwrap();
    assert!(refusal(&options).contains("under [default]"));
    let renew = |secret| fs::write(&path, format!("[default]\naws_access_key_id = id\naws_secret_access_key = {secret}\n"));
    renew("expired").unwrap();
    mock.put("k", "v");
    let mut cache = Cache::start_in(&options, ENVIRONMENT);
    cache.fails("k", "SignatureDoesNotMatch");
    renew("hush").unwrap();
    until(|| cache.get("k").is_some());
}
