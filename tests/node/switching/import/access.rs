//! The command line, passwords and TLS.

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

use super::*;

#[test]
fn a_wrong_command_line_names_the_remedy_and_no_password() {
    for (words, remedy) in [
        ("dump.rdb", "give --node"),
        ("dump.rdb --chek", "did you mean --check?"),
        ("dump.rdb --check --database 0", "as in 0=1"),
        ("dump.rdb --follow --check", "needs a live Redis"),
        ("redis://:hunter2@127.0.0.1:1 --check", "--source_password_file"),
    ] {
        let Outcome { code, error, .. } = run(&mut tool(words), b"");
        assert!(code == Some(2) && error.contains(remedy) && !error.contains("hunter2"), "{words}: {error}");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_redis_is_not_taken_for_a_node() {
    let Some(redis) = RedisServer::start(Release::Redis7, &[]) else { return };
    run(&mut tool(&format!("- --node {}", redis.address())), &log("SET a 1")).fails_with("is not a node of pbcache");
    assert_eq!(redis.connect().ask("DBSIZE"), "0");
}

#[test]
fn the_tool_logs_in_with_a_password_and_a_certificate() {
    let folder = Folder::new();
    let shown = |name: &str, text: &str| file(&folder, name, text.as_bytes()).display().to_string();
    // As `openssl req -x509` makes them.
    let [own, other] = ["own.pem", "other.pem"].map(|name| {
        let (mut params, key) = (CertificateParams::new(["127.0.0.1".into()]).unwrap(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        shown(name, &(params.self_signed(&key).unwrap().pem() + &key.serialize_pem()))
    });
    let users = shown("users", "user default off\nuser ann on >secret ~* +@all\nuser bob on >secret ~b* +@all\n");
    let (password, path) = (shown("password", "secret\r\n"), file(&folder, "dump.rdb", &snapshot(&[b"\0\x01a\x01v"])));
    let nodes = Nodes::start(1, &format!("--cores 1 --tls only --tls_cert {own} --tls_ca {own} --users_file {users}"));
    let tls = format!("--tls_ca {own} --tls_cert {own}");
    nodes.import(&path, &format!("{tls} --user ann --password_file {password}")).succeeds_with("1 stored");
    let options = format!("--node {} {tls} --user ann", nodes.address());
    run(tool(&options).arg(&path).env("PBCACHE_PASSWORD", "secret"), b"").succeeds_with("1 stored");
    run(tool(&options).arg(&path).env("PBCACHE_PASSWORD", "wrong"), b"").fails_with("refuses the login");
    nodes.import(&path, &tls).fails_with("give --password_file");
    nodes.import(&path, &format!("{tls} --user bob --password_file {password} --skip")).fails_with("NOPERM");
    nodes.import(&path, &format!("--tls_ca {own}")).fails_with("certificate");
    nodes.import(&path, &format!("--tls_ca {other} --tls_cert {own}")).fails_with("TLS with");
}
