//! The admission of clients at each port, and the messages that an operator gets about options and files.
//!
//! Lives here: options, clients' certificates, changes of the node's. Not here: records (`traffic`).

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use support::node::Node;
use support::ports::free_port;
use support::uring;
use support::wait::until;

use super::{Authority, ENGINES, connect, plain, provider, refusal, rest};
use crate::admin::asking::{ask, get};
use crate::admin::sample;
use crate::disk::folder::array;

#[test]
fn the_wrong_kind_of_client_is_told_so() {
    let authority = Authority::new();
    for engine in uring::usable(ENGINES) {
        let tls_port = free_port();
        let server = authority.start(&format!("--tls-port {tls_port} --cores 2 --io {engine}"));
        server.connect().ask("set k 0 0 1\r\nx\r\n", "STORED\r\n");
        assert!(refusal(authority.connect(server.port)).contains("HandshakeFailure"));
        for (request, start) in
            [("get k\r\n", "CLIENT_ERROR "), (&array("GET k"), "-ERR "), ("GET /k HTTP/1.1\r\n\r\n", "HTTP/1.1 400")]
        {
            let mut client = plain(tls_port);
            client.send(request);
            let answer = String::from_utf8(client.read_to_end()).unwrap();
            assert!(answer.starts_with(start) && answer.contains("this port needs TLS"), "{answer}");
        }
        // The first byte of a node opens no way to the clients' protocols.
        let mut client = plain(tls_port);
        client.send(b"\xb5\r\nget k\r\n");
        assert!(!String::from_utf8_lossy(&client.read_to_end()).contains("VALUE"));
        authority.connect(tls_port).ask(array("CONFIG GET tls-port"), array(&format!("tls-port {tls_port}")));
    }
}

#[test]
fn one_port_serves_clients_with_and_without_tls_on_request() {
    let authority = Authority::new();
    for engine in uring::usable(ENGINES) {
        let server = authority.start(&format!("--tls auto --tls_min 1.3 --cores 2 --io {engine}"));
        server.connect().ask("set k 0 0 1\r\nx\r\n", "STORED\r\n");
        authority.connect(server.port).ask("mg k v\r\n", "VA 1\r\nx\r\n");
        let cipher_suites = provider().cipher_suites.into_iter().filter(|suite| suite.tls13().is_none()).collect();
        let old = authority.config(CryptoProvider { cipher_suites, ..provider() }, None);
        assert!(refusal(connect(old, server.port)).contains("alert"));
    }
}

#[test]
fn a_start_line_of_memcached_keeps_its_meaning() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    authority.issue("web", 2200);
    let [open, free, strict] = [(); 3].map(|()| free_port());
    let line = authority.expand(&format!(
        "-Z -o ssl_chain_cert=@node.pem,ssl_key=@node.key,ssl_ca_cert=@ca.pem,ssl_verify_mode=1,ssl_min_version=3,ssl_session_cache \
         -l notls:127.0.0.1:{open},btls:127.0.0.1:{free},mtls:127.0.0.1:{strict} -t 1"
    ));
    let server = Node::start(&line.split(' ').collect::<Vec<_>>());
    let with = |own, port| connect(authority.config(provider(), Some(own)), port);
    for (name, value) in [("ssl_enabled", "yes"), ("ssl_verify_mode", "1"), ("ssl_min_version", "tlsv1.3")] {
        assert_eq!(plain(open).stat("settings", name), value);
    }
    authority.connect(server.port).ask("mn\r\n", "MN\r\n");
    assert!(refusal(with((&stranger, "node"), server.port)).contains("alert"));
    with((&stranger, "node"), free).ask("mn\r\n", "MN\r\n");
    assert!(refusal(authority.connect(strict)).contains("CertificateRequired"));
    with((&authority, "web"), strict).ask("mn\r\n", "MN\r\n");
    // A ticket from a port that asks for no certificate does not open one that does.
    let returning = authority.config(provider(), None);
    connect(returning.clone(), free).ask("mn\r\n", "MN\r\n");
    assert!(refusal(connect(returning, strict)).contains("CertificateRequired"));
}

#[test]
fn a_certificate_names_its_user() {
    let authority = Authority::new();
    _ = [("reader", 2200), ("nobody", 2200), ("late", 2001)].map(|(name, year)| authority.issue(name, year));
    authority.write("users", "user default off\nuser reader on ~* +@read +acl|whoami\n");
    for engine in uring::usable(ENGINES) {
        let server =
            authority.start(&format!("--tls only --tls_ca @ca.pem --tls_users --users_file @users --cores 2 --io {engine}"));
        let config = |name| authority.config(provider(), Some((&authority, name)));
        let reader = config("reader");
        for _full_then_resumed in 0..2 {
            let mut client = connect(reader.clone(), server.port);
            client.ask(array("ACL WHOAMI"), "$6\r\nreader\r\n");
            client.ask(array("SET k v"), "-NOPERM");
        }
        connect(config("nobody"), server.port).ask(array("GET k"), "-NOAUTH");
        assert!(refusal(connect(config("late"), server.port)).contains("CertificateExpired"));
        assert!(refusal(authority.connect(server.port)).contains("CertificateRequired"));
    }
    let server = authority.start("--tls only --tls_ca @ca.pem --users_file @users --cores 1");
    connect(authority.config(provider(), Some((&authority, "reader"))), server.port).ask(array("GET k"), "-NOAUTH");
}

#[test]
fn the_certificate_changes_under_load_and_a_bad_one_leaves_the_old() {
    let (authority, admin_port, is_done) = (Authority::new(), free_port(), AtomicBool::new(false));
    authority.write("token", "a token of thirty-two bytes or more".replace(' ', "-").as_str());
    let server =
        authority.start(&format!("--tls only --cores 2 --admin_tls --admin_port {admin_port} --admin_token_file @token"));
    let shown = |port, request: &str| -> CertificateDer<'static> {
        let mut client = authority.connect(port);
        client.send(request);
        assert!(rest(&mut client).contains(if port == admin_port { "200 OK" } else { "MN" }));
        client.stream.conn.peer_certificates().unwrap()[0].clone()
    };
    let current = || shown(server.port, "mn\r\nquit\r\n");
    let fields = "Content-Type: application/json\r\nAuthorization: Bearer a-token-of-thirty-two-bytes-or-more\r\n";
    let act = || ask(admin_port, "POST", "/api/v1/actions/refresh_certs", fields, "{}");
    let metric = |name| sample(&get(admin_port, "/metrics").body, name, "");
    let change = || {
        let mut old = authority.connect(server.port);
        old.ask("mn\r\n", "MN\r\n");
        let issued = authority.issue("node", 2201);
        old.ask("refresh_certs\r\n", "OK\r\n");
        assert_eq!(current(), issued);
        let issued = authority.issue("node", 2202);
        server.signal(libc::SIGHUP);
        until(|| current() == issued);
        let issued = authority.issue("node", 2100);
        assert_eq!((act().status, current()), (200, issued.clone()));
        assert_eq!(shown(admin_port, "GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n"), issued);
        let now_s = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
        assert!((now_s + metric("pbcache_certificate_expiry_seconds") - 4_102_444_800.0).abs() < 600.0);
        authority.issue("node", 2001);
        old.send("refresh_certs\r\n");
        assert!(old.line().ends_with("has expired; renew it."));
        authority.write("node.pem", "half a file");
        assert_eq!((act().status, metric("pbcache_certificate_refresh_failed"), current()), (409, 1.0, issued));
        authority.issue("node", 2203);
        assert_eq!((act().status, metric("pbcache_certificate_refresh_failed")), (200, 0.0));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                current();
            }
        });
        let changed = scope.spawn(change).join();
        is_done.store(true, Relaxed);
        changed.unwrap();
    });
}

#[test]
fn wrong_files_and_options_are_named_with_their_remedy() {
    let authority = Authority::new();
    authority.issue("other", 2200);
    authority.write("locked.key", "-----BEGIN ENCRYPTED PRIVATE KEY-----\n");
    authority.write("cut.pem", "-----BEGIN CERTIFICATE-----\nAAAA\n");
    authority.write("empty.pem", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
    let cases = [
        ("--tls only", "--tls needs a certificate"),
        ("-Z", "--enable_ssl needs a certificate"),
        ("-Z --tls auto", "-Z means --tls only"),
        ("--tls_cert @node.pem", "no port speaks TLS"),
        ("-l notls:127.0.0.1:1", "which is off; add -Z"),
        ("--cluster_tls", "give --cluster_secret_file"),
        ("-Z --tls_cert @node.pem --tls_min 1.1", "expected 1.2, 1.3"),
        ("-Z --tls_cert @node.pem --tls_clients must", "give --tls_ca"),
        ("-Z --tls_cert @node.pem --tls_ca @ca.pem --tls_users", "give --tls_clients ask or must"),
        ("--tls_cert @node.pem --tls_port 7 --redis_port 7", "also another port"),
        ("-Z --tls_cert @none.pem", "none.pem cannot be read"),
        ("-Z --tls_cert @", "is a folder"),
        ("-Z --tls_cert @node.pem", "node.pem holds no private key; give --tls_key"),
        ("-Z --tls_cert @node.key --tls_key @node.pem", "node.key holds no certificate"),
        ("-Z --tls_cert @node.pem --tls_key @other.key", "does not belong to the first certificate"),
        ("-Z --tls_cert @node.pem --tls_key @locked.key", "remove the passphrase"),
        ("-Z --tls_cert @cut.pem --tls_key @node.key", "damaged certificate"),
        ("-Z --tls_cert @empty.pem --tls_key @node.key", "damaged certificate"),
        ("-Z --tls_cert @node.pem --tls_key @node.key --tls_ca @empty.pem", "empty.pem holds a damaged certificate"),
    ];
    for (options, reason) in cases {
        authority.site.is_refused(&authority.expand(options), reason);
    }
}
