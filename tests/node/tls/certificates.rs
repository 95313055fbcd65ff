//! Certificates as people make, join and outlive them.

use std::time::{Duration, UNIX_EPOCH};

use rcgen::{BasicConstraints, IsCa};
use rustls::HandshakeKind;
use support::wait::until;

use super::{Authority, connect, provider, refusal};

fn text(authority: &Authority, name: &str) -> String {
    std::fs::read_to_string(authority.path(name)).unwrap()
}

/// Symptom: a node started without one of its authorities, or refused a sound key. Cause: the parser passes over a section that does not
/// begin its line. Cure: marks are removed, joined lines are parted, and the sections are counted.
#[test]
fn no_section_of_a_pem_file_is_lost() {
    let (authority, other) = (Authority::new(), Authority::new());
    let [own, key, ca] = ["node.pem", "node.key", "ca.pem"].map(|name| text(&authority, name));
    let other_ca = text(&other, "ca.pem");
    authority.write("node.pem", &format!("\u{feff}{}{ca}", own.trim_end()));
    authority.write("node.key", &format!("# UNENCRYPTED\n{key}"));
    let both = format!("\u{feff}{}\u{feff}{other_ca}# {}", ca.trim_end(), own.replace('\n', "\n# "));
    std::fs::write(authority.path("both.pem"), both.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    let server = authority.start("--tls only --tls_ca @both.pem --cores 1");
    for issuer in [&authority, &other] {
        issuer.issue("web", 2200);
        let mut client = connect(authority.config(provider(), Some((issuer, "web"))), server.port);
        client.ask("mn\r\n", "MN\r\n");
        assert_eq!(client.stream.conn.peer_certificates().unwrap().len(), 2);
    }
    for lost in [other_ca.replace("CERTIFICATE", "TRUSTED CERTIFICATE"), format!("  {other_ca}")] {
        authority.write("both.pem", &format!("{ca}{lost}"));
        let options = authority.expand("-Z --tls_cert @node.pem --tls_key @node.key --tls_ca @both.pem");
        authority.site.is_refused(&options, "is indented, cut or labelled TRUSTED");
    }
}

/// Symptom: a client was refused whose certificate from `openssl req -x509` stood in `--tls_ca`. Cause: it is marked as an authority's.
/// Cure: a listed certificate is taken while it is valid.
#[test]
fn a_client_may_show_a_certificate_that_is_listed_as_an_authority() {
    let (authority, other) = (Authority::new(), Authority::new());
    for (name, year) in [("listed", 2200), ("late", 2001), ("unlisted", 2200)] {
        other.issue_with(name, |params| {
            (params.is_ca, params.not_after) = (IsCa::Ca(BasicConstraints::Unconstrained), rcgen::date_time_ymd(year, 1, 1));
        });
    }
    authority.write("list.pem", &(text(&other, "listed.pem") + &text(&other, "late.pem")));
    let server = authority.start("--tls only --tls_ca @list.pem --cores 1");
    let config = |name| authority.config(provider(), Some((&other, name)));
    let listed = config("listed");
    for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
        let mut client = connect(listed.clone(), server.port);
        client.ask("mn\r\n", "MN\r\n");
        assert_eq!(client.stream.conn.handshake_kind(), Some(kind));
    }
    assert!(refusal(connect(config("late"), server.port)).contains("CertificateExpired"));
    assert!(refusal(connect(config("unlisted"), server.port)).contains("alert"));
}

/// Symptom: a client logged in for ever with the tickets of a certificate that had expired. Cause: rustls checks no certificate when it
/// resumes. Cure: the node does, and asks for a full handshake if the certificate is no longer valid.
#[test]
#[ignore = "slow"]
fn a_ticket_does_not_outlive_its_certificate() {
    let authority = Authority::new();
    let server = authority.start("--tls only --tls_ca @ca.pem --cores 1");
    let now_s = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let end_s = now_s() + 10;
    authority.issue_with("web", |params| params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end_s));
    let mut old = provider();
    old.cipher_suites.retain(|suite| suite.tls13().is_none());
    let configs = [provider(), old].map(|provider| authority.config(provider, Some((&authority, "web"))));
    for config in &configs {
        for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
            let mut client = connect(config.clone(), server.port);
            client.ask("mn\r\n", "MN\r\n");
            assert_eq!(client.stream.conn.handshake_kind(), Some(kind));
        }
    }
    until(|| now_s() > end_s);
    for config in configs {
        assert!(refusal(connect(config, server.port)).contains("CertificateExpired"));
    }
}
