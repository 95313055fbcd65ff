//! S3 as an upstream, against a mock that checks each signature with code of its own (AWS Signature Version 4).

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use support::mock_upstream::{Call, MockUpstream};
use support::wait::until;

use ring::{digest, hmac};

use super::{Cache, PATIENT, answer, echo, refusal};
use crate::disk::folder::Site;

const ENVIRONMENT: &[(&str, &str)] = &[("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hush")];

fn is_signed(call: &Call, secret: &str) -> Option<bool> {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mac = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec();
    let parts = call.headers.get("authorization")?.strip_prefix("AWS4-HMAC-SHA256 ")?;
    let part = |name| parts.split(", ").find_map(|part| part.strip_prefix(name));
    let (names, signature) = (part("SignedHeaders=")?, part("Signature=")?);
    let scope = part("Credential=id/").filter(|scope| scope.ends_with("/north/s3/aws4_request"))?;
    let headers: String = names.split(';').map(|name| format!("{name}:{}\n", call.headers[name])).collect();
    let body_hash = hex(digest::digest(&digest::SHA256, &call.body).as_ref());
    let request = format!("{}\n{}\n\n{headers}\n{names}\n{body_hash}", call.method, call.target);
    let hash = hex(digest::digest(&digest::SHA256, request.as_bytes()).as_ref());
    let key = scope.split('/').fold(format!("AWS4{secret}").into_bytes(), |key, step| mac(&key, step));
    let has_unsigned = call.headers.keys().any(|name| name.starts_with("x-amz-") && !names.contains(name));
    Some(
        !has_unsigned
            && signature == hex(&mac(&key, &format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{hash}", call.headers.get("x-amz-date")?))),
    )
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
    format!("--upstream {rule}{PATIENT}/write=through/away=miss=s3://{place}?region=north&endpoint={}", mock.url())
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
    assert_eq!([&put.target, &put.headers["x-amz-security-token"]], ["/shop/v1/k%3A%C3%A9%2B%25%3F", "a/b+c="]);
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

#[test]
fn a_command_gives_keys_and_is_run_again_before_they_end() {
    let (mock, site) = (bucket(), Site::new());
    let (path, printed) = (site.root.join("credentials"), site.root.join("the keys"));
    fs::write(&path, format!("[default]\ncredential_process = cat '{}'\n", printed.display())).unwrap();
    let options = format!("{} --upstream_credentials {}", option(&mock, "k", "shop"), path.display());
    assert!(refusal(&options).contains("credential_process has failed"));
    fs::write(&printed, r#"{"AccessKeyId": ["hush"]}"#).unwrap();
    let said = refusal(&options);
    assert!(said.contains("printed no keys") && !said.contains("hush"), "{said}");
    let print = |secret, year| {
        let keys = format!(r#""AccessKeyId": "id", "SecretAccessKey": "{secret}", "SessionToken": "t""#);
        fs::write(&printed, format!(r#"{{"Version": 1, {keys}, "Expiration": "{year}-01-01T00:00:00+00:00"}}"#)).unwrap();
    };
    print("ended", 2000);
    mock.put("k", "v");
    let mut cache = Cache::start(&options);
    cache.fails("k", "SignatureDoesNotMatch");
    print("hush", 2200);
    until(|| cache.get("k").is_some());
    assert_eq!(mock.calls().pop().unwrap().headers["x-amz-security-token"], "t");
}

/// Symptom: one SlowDown or InternalError was a miss or a failed write. Cause: there was one try. Cure: three.
#[test]
fn a_passing_error_is_tried_again_and_a_lasting_one_is_named() {
    let (mock, count) = (MockUpstream::start(), AtomicUsize::new(0));
    mock.put("k1", "v");
    mock.script(move |call, output| match count.fetch_add(1, Relaxed) % 3 {
        0 => answer(output, 503, "", "<Code>SlowDown</Code>"),
        2 if call.key != "k" => Ok(false),
        _ => answer(output, 500, "", "<Code>InternalError</Code>"),
    });
    let mut cache = Cache::start_in(&option(&mock, "k", "shop"), ENVIRONMENT);
    assert_eq!([cache.say("GET k1"), cache.say("SET k2 v")], ["v", "+OK"]);
    cache.fails("k", "500 InternalError");
    assert_eq!(mock.count("GET", "k"), 3);
}

/// Symptom: an object with a `Content-Encoding` was a miss, and a key came back after its end. Cause: the first was taken for the server's
/// own compression, and the expiry was not stored. Cure: the stored bytes are the value, and the expiry is metadata.
#[test]
fn an_object_is_its_stored_bytes_until_its_expiry() {
    let mock = bucket();
    let mut cache = Cache::start_in(&format!("{}&checksum=yes", option(&mock, "k", "shop")), ENVIRONMENT);
    mock.put("k1", "packed");
    mock.set_headers(&["Content-Encoding: gzip"]);
    assert_eq!([cache.say("GET k1"), cache.say("SET k2 abc PX 300")], ["packed", "+OK"]);
    assert_eq!(mock.calls().pop().unwrap().headers["x-amz-checksum-sha256"], "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=");
    echo(&mock, "x-amz-meta-");
    until(|| cache.get("k2").is_none());
}

/// Symptom: a bucket that denied every read gave misses in silence. Cause: only outages were logged. Cure: each kind of failure is, once.
#[test]
fn a_denied_read_is_logged_once() {
    let mock = MockUpstream::start();
    mock.script(|_, output| answer(output, 403, "", "<Code>AccessDenied</Code>"));
    let (mut cache, log) = Cache::start_logged(&format!("{}&anonymous=true", option(&mock, "k", "shop")));
    (0..10).for_each(|number| assert_eq!(cache.get(&format!("k{number}")), None));
    assert!(!mock.calls()[0].headers.contains_key("authorization"));
    drop(cache);
    let log = log.join().unwrap();
    assert_eq!(log.matches("AccessDenied").count(), 1, "{log}");
}

#[test]
fn a_probe_names_a_wrong_setup_before_any_client_comes() {
    let mock = MockUpstream::start();
    mock.put("good:a b", "v");
    mock.script(
        |call, output| {
            if call.key.starts_with("denied") { answer(output, 403, "", "<Code>AccessDenied</Code>") } else { Ok(false) }
        },
    );
    let rules = ["good:/probe=a%20b", "empty:/probe=1", "denied:/probe=1", "unasked:"];
    let option_of = |rule| option(&mock, &format!("{rule}/threads=1"), "shop") + "&anonymous=true";
    let (mut cache, log) = Cache::start_logged(&rules.map(option_of).join(" "));
    let probed = ["good:", "empty:", "denied:"];
    until(|| probed.iter().all(|prefix| cache.figure(prefix, "calls") == "1"));
    assert_eq!(mock.calls().len(), 3);
    // The only thread of an upstream has logged its probe before it takes the next load.
    probed.iter().for_each(|prefix| assert_eq!(cache.get(prefix), None));
    drop(cache);
    let log = log.join().unwrap();
    let line_of = |prefix| log.lines().find(|line| line.contains(&format!("upstream of '{prefix}'"))).unwrap_or_default();
    assert!(line_of("good:").contains("has answered its probe"), "{log}");
    assert!(line_of("empty:").contains("does not have the key 'empty:1'"), "{log}");
    assert!(line_of("denied:").contains("AccessDenied"), "{log}");
}

/// One object of a bucket that obeys `If-Match` and `If-None-Match`. Its bytes are its ETag.
#[derive(Default)]
struct Object {
    value: Option<String>,
    /// Writes of `late` whose connections broke before the bucket executed them.
    delayed: Vec<Call>,
    /// The value that another writer stores right behind the next HEAD.
    rival: Option<String>,
}

impl Object {
    fn tag(&self) -> Option<String> {
        self.value.as_ref().map(|value| format!("\"{value}\""))
    }

    fn write(&mut self, call: &Call) -> u16 {
        let is_other = call.headers.get("if-match").is_some_and(|tag| Some(tag) != self.tag().as_ref());
        if is_other || (call.headers.contains_key("if-none-match") && self.value.is_some()) {
            return 412;
        }
        self.value = (call.method == "PUT").then(|| String::from_utf8_lossy(&call.body).into());
        200
    }

    fn serve(&mut self, call: &Call, output: &mut dyn std::io::Write) -> std::io::Result<bool> {
        match (call.method.as_str(), self.tag()) {
            ("HEAD" | "GET", None) => answer(output, 404, "", ""),
            ("GET", _) => answer(output, 200, "", self.value.as_ref().unwrap()),
            ("HEAD", Some(tag)) => {
                self.value = self.rival.take().or(self.value.take());
                answer(output, 200, &format!("ETag: {tag}\r\n"), "")
            }
            _ if call.body == b"late" => {
                self.delayed.push(call.clone());
                Ok(true)
            }
            _ => match self.write(call) {
                412 => answer(output, 412, "", "<Code>PreconditionFailed</Code>"),
                status => answer(output, status, "", ""),
            },
        }
    }
}

fn conditional_bucket() -> (MockUpstream, Arc<Mutex<Object>>) {
    let (mock, object) = (MockUpstream::start(), Arc::new(Mutex::new(Object::default())));
    let served = object.clone();
    mock.script(move |call, output| match is_signed(call, "hush") {
        Some(true) => served.lock().unwrap().serve(call, output),
        _ => answer(output, 403, "", ""),
    });
    (mock, object)
}

/// Symptom: a write that the node had given up took effect after a newer one. Cure: with `conditional=yes` it names the ETag that it replaces.
#[test]
fn a_bucket_rejects_a_late_write_if_writes_are_conditional() {
    for (setting, is_safe) in [("&conditional=yes", true), ("", false)] {
        let (mock, object) = conditional_bucket();
        let cache = Cache::start_in(&(option(&mock, "k", "shop") + setting), ENVIRONMENT);
        // The late write finds no object, then another value, then no object again.
        for (newer, expected) in [("SET k first", Some("first")), ("SET k second", Some("second")), ("DEL k", None)] {
            assert!(cache.say("SET k late").starts_with("-UPSTREAM"));
            until(|| !cache.say(newer).starts_with('-'));
            let mut object = object.lock().unwrap();
            let late = object.delayed.pop().unwrap();
            object.write(&late);
            assert_eq!(object.value.as_deref(), if is_safe { expected } else { Some("late") }, "{newer}");
        }
    }
}

#[test]
fn a_write_behind_that_loses_its_condition_is_sent_again() {
    let ((mock, object), site) = (conditional_bucket(), Site::new());
    let rule = format!("k{PATIENT}/write=behind=s3://shop?region=north&conditional=yes&endpoint={}", mock.url());
    let cache = Cache::start_in(&super::behind(&site, &rule), ENVIRONMENT);
    *object.lock().unwrap() = Object { value: Some("old".into()), rival: Some("rival".into()), delayed: Vec::new() };
    assert_eq!(cache.say("SET k new"), "+OK");
    until(|| object.lock().unwrap().value.as_deref() == Some("new"));
    assert_eq!(mock.count("PUT", "k"), 2);
}
