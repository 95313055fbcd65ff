//! A web service as an upstream: what it is sent, what its answers mean, and services that behave badly.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use support::mock_upstream::MockUpstream;
use support::node::Node;
use support::ports::free_port;
use support::wait::until;

use super::{Cache, PATIENT, answer, behind, command, echo, refusal};
use crate::disk::folder::{PATIENCE, Site, array};
use crate::tls::Authority;

/// A node with one upstream for each of these prefixes, so that the failures of one do not count for another.
fn cache_of(mock: &MockUpstream, prefixes: &[&str], settings: &str) -> Cache {
    let words: Vec<_> = prefixes.iter().map(|prefix| mock.option(&format!("{prefix}{settings}"))).collect();
    Cache::start(&format!("--upstream {}", words.join(",")))
}

#[test]
fn keys_are_escaped_and_cannot_leave_their_path() {
    let mock = MockUpstream::start();
    let url = mock.url();
    let mut cache = Cache::start(&format!("--upstream u:{PATIENT}={url}all/ --upstream u:r:{PATIENT}={url}rest/{{rest}}.json"));
    for key in
        ["u:a.b/c?d#e%~-_é", "u:r:7", "other", "u:r:", "u:r:/", "u:r:..", "u:r:../x", "u:r:..;/x", "u:/../x", "u:\\..\\x"]
    {
        assert_eq!(cache.get(key), None);
    }
    let targets: Vec<_> = mock.calls().into_iter().map(|call| call.target).collect();
    assert_eq!(targets, ["/all/u%3Aa%2Eb%2Fc%3Fd%23e%25~-_%C3%A9", "/rest/7.json"]);
}

#[test]
fn the_head_of_an_answer_gives_life_and_flags() {
    let mock = MockUpstream::start();
    let (obeys, ignores) = (format!("k{PATIENT}/ttl=1000"), format!("i{PATIENT}/ttl=1000/cache_control=ignore"));
    let mut cache = Cache::start(&format!("--upstream {},{}", mock.option(&obeys), mock.option(&ignores)));
    for (key, headers, life_s) in [
        ("k1", &[][..], 1000),
        ("k2", &["Cache-Control: public, Max-Age=5000"], 5000),
        ("k3", &["Cache-Control: s-maxage=\"9000\"", "Cache-Control: max-age=1", "Age: 2000"], 7000),
        ("k4", &["Cache-Control: max-age=5000, no-store"], 0),
        ("k5", &["Cache-Control: max-age=-1"], 0),
        ("i", &["Cache-Control: no-store"], 1000),
    ] {
        mock.put(key, "v");
        mock.set_headers(&[headers, &["Pbcache-Flags: 7"]].concat());
        assert_eq!(cache.get(key).as_deref(), Some("7 v"));
        cache.client.send(format!("mg {key} t\r\n"));
        let line = cache.client.line();
        assert_eq!(mock.count("GET", key), if life_s == 0 { 2 } else { 1 }, "{key}");
        let left_s = line.strip_prefix("HD t").and_then(|text| text.parse().ok()).unwrap_or(0);
        assert!(life_s == 0 || (life_s * 8 / 10..=life_s).contains(&left_s), "{key}: {line}");
    }
}

#[test]
fn changes_go_out_with_version_flags_and_expiry() {
    let mock = MockUpstream::start();
    let mut cache = cache_of(&mock, &["k"], &format!("{PATIENT}/write=through"));
    // In one pipeline the delete may take the place of the set.
    cache.client.ask("set k 5 2000000000 1\r\nv\r\n", "STORED\r\n");
    cache.client.ask("delete k\r\n", "DELETED\r\n");
    let writes: Vec<_> = mock.calls().into_iter().filter(|call| call.method != "GET").collect();
    let [put, delete] = &writes[..] else { panic!("{:?}", mock.calls()) };
    assert_eq!((&put.method[..], &put.body[..], &delete.method[..]), ("PUT", &b"v"[..], "DELETE"));
    assert_eq!(put.headers["pbcache-flags"], "5");
    assert!(put.headers["pbcache-expires"].parse::<u32>().unwrap().abs_diff(2_000_000_000) < 100);
    assert!([put, delete].map(|call| call.headers["pbcache-version"].parse::<u64>().unwrap()).is_sorted_by(|a, b| a < b));
    for (status, figure) in [(422, "writes_refused"), (401, "writes_failed")] {
        mock.fail(Some(status));
        assert!(cache.set("k", 0, "v").starts_with("SERVER_ERROR"));
        assert_eq!(cache.figure("k", figure), "1");
    }
}

/// Symptom: a gateway's 403 or 404 during a deployment dropped writes that had been answered. Cause: nearly all of 4xx counted as final.
/// Cure: only a verdict on the value does.
#[test]
fn a_write_behind_outlasts_every_status_that_does_not_judge_its_value() {
    let (mock, site) = (MockUpstream::start(), Site::new());
    let statuses = [403, 404, 405, 409, 410, 412, 423, 425];
    let words = statuses.map(|status| mock.option(&format!("{status}{PATIENT}/write=behind")));
    let mut cache = Cache::start(&behind(&site, &words.join(",")));
    for status in statuses {
        let key = status.to_string();
        mock.fail_key(&key, Some(status));
        assert_eq!(cache.set(&key, 0, "v"), "STORED");
        mock.await_count("PUT", &key, 1);
        mock.fail_key(&key, None);
    }
    until(|| statuses.iter().all(|status| mock.value(&status.to_string()).is_some()));
}

/// Symptom: keys that the service had were nil in a long MGET. Cause: they waited for 8 threads, and a late load was a miss.
/// Cure: more calls at once, and an error where clients write.
#[test]
fn many_keys_load_at_once_and_a_late_one_is_no_miss() {
    let mock = MockUpstream::start();
    mock.close_gate();
    let mut cache = cache_of(&mock, &["k"], "/timeout_ms=50/call_ms=600000/write=through");
    let keys: Vec<_> = (0..40).map(|number| format!("k{number}")).collect();
    cache.client.send(array(&format!("MGET {}", keys.join(" "))));
    assert_eq!(cache.client.line(), "*40");
    keys.iter().for_each(|key| assert!(cache.client.line().starts_with("-UPSTREAMAWAY"), "{key}"));
    until(|| mock.calls().len() == keys.len());
}

/// Symptom: the service ended with an older value. Cause: the node gave a PUT up after `call_ms`, or on a gateway's 504, and sent the newer
/// one while the older was still under way. Cure: the key waits.
#[test]
fn a_newer_write_waits_for_an_older_one_that_may_still_take_effect() {
    let (mock, site) = (MockUpstream::start(), Site::new());
    let (release, released) = crossbeam_channel::bounded::<()>(0);
    mock.script(move |call, output| match &call.body[..] {
        b"slow" => Ok(released.recv().is_ok()),
        b"lost" => answer(output, 504, "", ""),
        _ => Ok(false),
    });
    let words = [mock.option("a/timeout_ms=300/call_ms=300/write=behind"), mock.option("b/call_ms=600000/write=behind")];
    let mut cache = Cache::start(&behind(&site, &words.join(",")));
    for (key, value) in [("a", "slow"), ("b", "lost")] {
        assert_eq!(cache.set(key, 0, value), "STORED");
        mock.await_count("PUT", key, 1);
        assert_eq!(cache.set(key, 0, "new"), "STORED");
    }
    until(|| cache.figure("a", "shed_full").parse::<u32>().unwrap() >= 3);
    until(|| cache.figure("b", "last_failure").contains("may still take effect"));
    assert_eq!([cache.set("a2", 0, "v"), cache.set("b2", 0, "v")], ["STORED"; 2]);
    until(|| mock.value("a2").is_some() && mock.value("b2").is_some());
    assert_eq!([mock.value("a"), mock.value("b")], [None, None]);
    drop(release);
    until(|| mock.value("a").as_deref() == Some("new"));
}

/// Symptom: a delete of `dir/` removed all keys below it. Cause: servers decode and merge slashes. Cure: such keys are not written.
#[test]
fn a_key_with_an_empty_step_is_read_but_written_only_if_the_rule_says_so() {
    let mock = MockUpstream::start();
    let words = ["k/write=through", "s/write=through/empty_steps=send"].map(|rule| mock.option(&format!("{rule}{PATIENT}")));
    let cache = Cache::start(&format!("--upstream {}", words.join(",")));
    mock.put("k//b", "v");
    assert_eq!(cache.say("GET k//b"), "v");
    ["DEL k/", "SET k//b w"].iter().for_each(|command| assert!(cache.say(command).starts_with("-UPSTREAM"), "{command}"));
    assert!(mock.calls().iter().all(|call| call.method == "GET" && call.headers["accept-encoding"] == "identity"));
    assert_eq!([cache.say("SET k/b v"), cache.say("SET s//b v")], ["+OK"; 2]);
}

/// Symptom: a key came back after its end. Cause: no load read the saved expiry. Cure: it does.
#[test]
fn an_expiry_that_the_service_gives_back_ends_the_key() {
    let mock = MockUpstream::start();
    let mut cache = cache_of(&mock, &["k"], &format!("{PATIENT}/write=through"));
    assert_eq!(cache.say("SET k1 v PX 300"), "+OK");
    echo(&mock, "pbcache-expires");
    until(|| cache.get("k1").is_none());
    mock.put("k2", "v");
    mock.set_headers(&["Pbcache-Expires: 1000"]);
    assert_eq!(cache.get("k2"), None);
}

/// Symptom: answers came from the cache against their heads. Cause: those counted only for the life of a value. Cure: also for stale
/// values and absences.
#[test]
fn a_head_may_forbid_a_stale_value_and_a_remembered_absence() {
    let mock = MockUpstream::start();
    let mut cache = cache_of(&mock, &["k"], &format!("{PATIENT}/stale_if_away=3600/absent=3600"));
    mock.set_headers(&["Cache-Control: no-store"]);
    assert_eq!(cache.get("k1"), None);
    mock.put("k1", "v");
    mock.set_headers(&["Cache-Control: max-age=1, must-revalidate"]);
    assert_eq!(cache.get("k1").as_deref(), Some("0 v"));
    mock.fail(Some(500));
    until(|| cache.get("k1").is_none());
}

#[test]
fn headers_come_from_the_services_section_of_a_file_that_may_be_renewed() {
    let (mock, other, site) = (MockUpstream::start(), MockUpstream::start(), Site::new());
    let path = site.root.join("credentials");
    let renew = |line: &str| fs::write(&path, format!("[default]\nkey = x\n[{}]\n{line}\n", mock.url())).unwrap();
    let words = [mock.option(&format!("k{PATIENT}/absent=0")), other.option(&format!("o{PATIENT}"))];
    let options = format!("--upstream {} --upstream_credentials {}", words.join(","), path.display());
    for line in ["header = hush", "hush", "header = Content-Length: 1"] {
        renew(line);
        let said = refusal(&options);
        assert!(said.contains("cannot use --upstream_credentials") && !said.contains("hush"), "{said}");
    }
    renew("header = Authorization: Bearer one==");
    let mut cache = Cache::start(&options);
    assert_eq!([cache.get("k"), cache.get("o")], [None, None]);
    assert_eq!(mock.calls()[0].headers["authorization"], "Bearer one==");
    assert!(!other.calls()[0].headers.contains_key("authorization"));
    renew("header = Authorization: Bearer two");
    until(|| cache.get("k").is_none() && mock.calls().pop().unwrap().headers["authorization"] == "Bearer two");
}

#[test]
fn garbage_and_redirects_are_failures_and_nothing_is_kept() {
    let (mock, elsewhere) = (MockUpstream::start(), MockUpstream::start());
    let redirect = format!("HTTP/1.1 302 Found\r\nLocation: {}moved\r\nContent-Length: 0\r\n\r\n", elsewhere.url());
    let cases = [
        ("garbage", "\0\u{1}no HTTP\r\n\r\n".to_string(), "not valid HTTP"),
        ("nothing", String::new(), "the connection failed"),
        ("short", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf".into(), "the connection failed"),
        ("chunks", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\nzz\r\n".into(), "not valid HTTP"),
        ("head", format!("HTTP/1.1 200 OK\r\nLong: {}\r\n\r\n", "x".repeat(100_000)), "not valid HTTP"),
        ("part", "HTTP/1.1 206 Partial\r\nContent-Length: 1\r\n\r\nx".into(), "status 206"),
        ("zipped", "HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 1\r\n\r\nx".into(), "compressed"),
        ("busy", "HTTP/1.1 429 Slow\r\nRetry-After: 20\r\nContent-Length: 0\r\n\r\n".into(), "a pause of 20000 ms"),
        ("moved", redirect, "redirects are not followed"),
    ];
    let mut cache = cache_of(&mock, &cases.each_ref().map(|(key, ..)| *key), PATIENT);
    for (key, answer, reason) in cases {
        mock.script(move |_, output| output.write_all(answer.as_bytes()).map(|()| true));
        cache.fails(key, reason);
    }
    assert_eq!((cache.figure("busy", "away"), elsewhere.calls().len()), ("1".into(), 0));
    assert_eq!(cache.client.stat("", "curr_items"), "0");
}

#[test]
fn a_hundred_megabytes_are_not_read() {
    let (mock, sent_mb, ended) = (MockUpstream::start(), Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (sending, ending) = (sent_mb.clone(), ended.clone());
    mock.script(move |call, output| {
        let length = if call.key == "announced" { "Content-Length: 104857600" } else { "Connection: close" };
        write!(output, "HTTP/1.1 200 OK\r\n{length}\r\n\r\n")?;
        let megabyte = vec![b'x'; 1 << 20];
        sending.fetch_add((0..100).take_while(|_| output.write_all(&megabyte).is_ok()).count(), Relaxed);
        ending.fetch_add(1, Relaxed);
        Ok(true)
    });
    let mut cache = cache_of(&mock, &["announced", "endless"], PATIENT);
    ["announced", "endless"].into_iter().for_each(|key| cache.fails(key, "raise --max_item_size"));
    until(|| ended.load(Relaxed) == 2);
    assert!(sent_mb.load(Relaxed) < 100, "the buffers of sockets hold less");
}

#[test]
fn a_service_that_hangs_or_drips_is_left_after_call_ms() {
    let mock = MockUpstream::start();
    mock.close_gate();
    mock.script(|call, output| {
        if call.key == "drips" {
            write!(output, "HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n")?;
            for _ in 0..100_000 {
                output.write_all(b"x")?;
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        Ok(false)
    });
    let mut cache = cache_of(&mock, &["hangs", "drips"], "/timeout_ms=50/call_ms=300");
    for key in ["hangs", "drips"] {
        until(|| cache.get(key).is_none() && cache.figure(key, "last_failure").contains("within call_ms"));
        until(|| cache.figure(key, "running") == "0");
    }
}

#[test]
fn a_service_that_hangs_holds_up_neither_other_keys_nor_a_stop() {
    let mock = MockUpstream::start();
    mock.close_gate();
    let mut cache = cache_of(&mock, &["k"], "/timeout_ms=1/call_ms=600000");
    assert_eq!(cache.get("k"), None);
    mock.await_count("GET", "k", 1);
    assert_eq!((cache.set("other", 0, "v").as_str(), cache.get("other").as_deref()), ("STORED", Some("0 v")));
    cache.server.signal(libc::SIGTERM);
    assert_eq!(cache.server.wait(PATIENCE), Some(0));
}

#[test]
fn a_node_that_is_its_own_upstream_does_not_go_round() {
    let port = free_port();
    // Each round would ask for a longer key.
    let options = format!("--upstream k{PATIENT}=http://127.0.0.1:{port}/k{{key}}");
    let mut cache = Cache::of(Node::spawn(command(port, &options), port));
    assert_eq!(cache.get("k"), None);
    assert_eq!([cache.figure("k", "calls"), cache.figure("k", "running")], ["1", "0"]);
}

#[test]
fn a_proxy_of_the_environment_is_used_only_when_asked() {
    let (mock, proxy) = (MockUpstream::start(), MockUpstream::start());
    mock.put("k", "v");
    proxy.fail(Some(502));
    let (options, url) = (format!("--upstream {}", mock.option(&format!("k{PATIENT}"))), proxy.url());
    assert!(Cache::start_in(&options, &[("ALL_PROXY", &url)]).get("k").is_some() && proxy.calls().is_empty());
    assert_eq!(Cache::start_in(&format!("{options} --upstream_proxy"), &[("ALL_PROXY", &url)]).get("k"), None);
    assert_eq!((proxy.calls().len(), mock.calls().len()), (1, 1));
    for (environment, is_direct) in [
        (&[("HTTPS_PROXY", &url[..])][..], true),
        (&[("HTTP_PROXY", &url)], false),
        (&[("HTTP_PROXY", &url), ("NO_PROXY", "127.0.0.1")], true),
    ] {
        assert_eq!(Cache::start_in(&format!("{options} --upstream_proxy"), environment).get("k").is_some(), is_direct);
    }
}

/// Symptom: `http` failed behind a proxy that allows CONNECT only to port 443. Cure: `proxy=forward`, which the error names.
#[test]
fn a_proxy_gets_a_tunnel_or_the_whole_url_and_its_password_either_way() {
    let (mock, proxy) = (MockUpstream::start(), MockUpstream::start());
    proxy.put("k", "v");
    let url = format!("http://name:p%40ss@127.0.0.1:{}", proxy.port);
    let start = |settings| {
        let options = format!("--upstream_proxy --upstream {}", mock.option(&format!("k{PATIENT}{settings}")));
        Cache::start_in(&options, &[("HTTP_PROXY", &url)])
    };
    start("").fails("k", "proxy=forward");
    assert_eq!(start("/proxy=forward").get("k").as_deref(), Some("0 v"));
    let [tunnel, forwarded] = &proxy.calls()[..] else { panic!("{:?}", proxy.calls()) };
    assert_eq!((&tunnel.method[..], &tunnel.target), ("CONNECT", &format!("127.0.0.1:{}", mock.port)));
    assert_eq!((&forwarded.target, &forwarded.headers["cache-control"][..]), (&format!("{}k", mock.url()), "no-cache"));
    for call in [tunnel, forwarded] {
        assert_eq!(call.headers["proxy-authorization"], "Basic bmFtZTpwQHNz");
    }
    assert_eq!(start("/proxy=forward/write=through").set("k", 0, "new"), "STORED");
    assert!(proxy.calls().iter().any(|call| call.method == "PUT" && !call.headers.contains_key("cache-control")));
    assert!(mock.calls().is_empty());
}

/// Symptom: each reload fetched an unchanged value whole. Cure: `revalidate=yes`.
#[test]
#[ignore = "slow"]
fn a_stale_value_is_confirmed_by_its_tag_until_it_changes() {
    let (mock, version) = (MockUpstream::start(), Arc::new(AtomicUsize::new(1)));
    let served = version.clone();
    mock.script(move |call, output| {
        let version = served.load(Relaxed);
        let flags = if call.key == "k:flags" { "Pbcache-Flags: 7\r\n" } else { "" };
        match call.headers.get("if-none-match") {
            Some(tag) if *tag == format!("\"{version}\"") => answer(output, 304, "", ""),
            _ => answer(output, 200, &format!("ETag: \"{version}\"\r\nCache-Control: max-age=1\r\n{flags}"), &long(version)),
        }
    });
    fn long(version: usize) -> String {
        version.to_string().repeat(200_000)
    }
    let (asks, plain) = (format!("k{PATIENT}/stale_if_away=600/revalidate=yes"), format!("p{PATIENT}/stale_if_away=600"));
    let mut cache = Cache::start(&format!("--cores 3 --upstream {},{}", mock.option(&asks), mock.option(&plain)));
    let tags_of = |key: &str| -> Vec<_> {
        mock.calls().iter().filter(|call| call.key == key).map(|call| call.headers.get("if-none-match").cloned()).collect()
    };
    // The third load shows that a 304 without headers has repeated the lifetime of one second.
    until(|| {
        for (key, flags) in [("k", 0), ("k:flags", 7), ("p", 0)] {
            assert!(cache.get(key) == Some(format!("{flags} {}", long(1))), "{key}");
        }
        ["k", "k:flags", "p"].iter().all(|key| mock.count("GET", key) >= 3)
    });
    assert_eq!(tags_of("k")[..3], [None, Some("\"1\"".into()), Some("\"1\"".into())]);
    assert!([tags_of("k:flags"), tags_of("p")].concat().iter().all(Option::is_none));
    version.store(2, Relaxed);
    until(|| cache.get("k") == Some(format!("0 {}", long(2))) && tags_of("k").last() == Some(&Some("\"2\"".into())));

    for (settings, remedy) in [("", "add stale or stale_if_away"), ("/stale=9/write=behind", "remove one of them")] {
        assert!(refusal(&format!("--upstream {}", mock.option(&format!("k/revalidate=yes{settings}")))).contains(remedy));
    }
    let site = Site::new();
    assert!(refusal(&format!("--upstream k/stale=9/revalidate=yes=file://{}/", site.root.display())).contains("no ETags"));
}

#[test]
#[allow(deprecated, reason = "the node's own provider")]
fn https_trusts_the_given_authority_or_the_machines_and_no_other() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let certificate = CertificateDer::from_pem_file(authority.expand("@node.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(authority.expand("@node.key")).unwrap();
    let builder = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(builder.with_single_cert(vec![certificate], key).unwrap());
    let mock = MockUpstream::start_with(move |stream| StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream));
    mock.put("k", "v");
    let options = format!("--upstream k{PATIENT}=https://127.0.0.1:{}/", mock.port);
    let (own, other) = (authority.expand("@ca.pem"), stranger.expand("@ca.pem"));
    assert!(Cache::start(&format!("{options} --upstream_ca {own}")).get("k").is_some());
    assert!(Cache::start_in(&options, &[("SSL_CERT_FILE", &own)]).get("k").is_some());
    Cache::start_in(&format!("{options} --upstream_ca {other}"), &[("SSL_CERT_FILE", &own)]).fails("k", "certificate");
    assert_eq!(mock.calls().len(), 2);

    // No section of a bundle is passed over in silence.
    let ([own, other], bundle) = ([own, other].map(|path| fs::read_to_string(path).unwrap()), authority.expand("@bundle.pem"));
    let options = format!("{options} --upstream_ca {bundle}");
    fs::write(&bundle, format!("{}{own}", other.trim_end())).unwrap();
    assert!(Cache::start(&options).get("k").is_some());
    fs::write(&bundle, format!("{other}{}", own.replace("CERTIFICATE", "TRUSTED CERTIFICATE"))).unwrap();
    assert!(refusal(&options).contains("labelled TRUSTED"));
}

#[test]
#[allow(deprecated, reason = "the node's own provider")]
fn a_service_that_demands_a_certificate_gets_that_of_its_section() {
    let (authority, stranger, provider) =
        (Authority::new(), Authority::new(), Arc::new(rustls::crypto::ring::default_provider()));
    let [own, certificate] =
        ["@ca.pem", "@node.pem"].map(|name| CertificateDer::from_pem_file(authority.expand(name)).unwrap());
    let mut roots = RootCertStore::empty();
    roots.add(own).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = PrivateKeyDer::from_pem_file(authority.expand("@node.key")).unwrap();
    let config = Arc::new(builder.with_client_cert_verifier(verifier).with_single_cert(vec![certificate], key).unwrap());
    let mock = MockUpstream::start_with(move |stream| StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream));
    mock.put("k", "v");
    let url = format!("https://127.0.0.1:{}/", mock.port);
    let without = authority.expand(&format!("--upstream k{PATIENT}={url} --upstream_ca @ca.pem"));
    let with = |key_file: String| {
        let text = format!("[{url}]\ncertificate = {}\nkey = {key_file}\n", authority.expand("@node.pem"));
        fs::write(authority.expand("@credentials"), text).unwrap();
        format!("{without} --upstream_credentials {}", authority.expand("@credentials"))
    };
    assert_eq!(Cache::start(&without).get("k"), None);
    assert!(Cache::start(&with(authority.expand("@node.key"))).get("k").is_some());
    assert!(refusal(&with(stranger.expand("@node.key"))).contains("are no pair"));
}
