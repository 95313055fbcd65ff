//! No client gets further than it would with Redis.

use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use socket2::{Domain, Socket, Type};
use support::node::{Client, Node, program};
use support::ports::free_port;
use support::process::RunToEnd;

use super::Site;
use crate::process::output_of;
use crate::process::sandbox::namespace::inside;
use crate::tls::Authority;

const PRIVATE: &str = "10.0.0.2";
const PUBLIC: &str = "192.0.2.2";

/// The first line for a client with this address.
fn ask_from(source: &str, server: &Node, request: &str) -> String {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::new(source.parse().unwrap(), 0).into()).unwrap();
    socket.connect(&server.address().into()).unwrap();
    let mut client = Client::new(TcpStream::from(socket));
    client.send(request);
    client.line()
}

/// Runs a test in a network of its own, which has a private and a public address.
fn among_strangers(name: &str, test: fn(&Site)) {
    inside(name, move |namespace| {
        namespace.raise_loopback();
        [PRIVATE, PUBLIC].iter().for_each(|address| namespace.add_address(address));
        test(&Site::new());
    });
}

#[test]
#[ignore = "needs root"]
fn protected_mode_keeps_strangers_out_while_there_is_no_password() {
    among_strangers("protected", |site| {
        let server = site.start("--save ''");
        for request in ["PING\r\n", "get k\r\n", "GET /k HTTP/1.1\r\n\r\n"] {
            assert!(ask_from(PRIVATE, &server, request).starts_with("-DENIED "), "{request}");
        }
        assert_eq!(ask_from("127.0.0.2", &server, "PING\r\n"), "+PONG");
        let mut client = site.connect();
        assert_eq!(client.ask("CONFIG SET requirepass pw; AUTH pw"), "OK; OK");
        assert_eq!(ask_from(PRIVATE, &server, "AUTH pw\r\n"), "+OK");
        assert_eq!(client.call(&["CONFIG", "SET", "requirepass", ""]), "OK");
        assert!(ask_from(PRIVATE, &server, "PING\r\n").starts_with("-DENIED "));
        assert_eq!(client.ask("CONFIG SET protected-mode no"), "OK");
        assert_eq!(ask_from(PRIVATE, &server, "PING\r\n"), "+PONG");
    });
}

#[test]
#[ignore = "needs root"]
fn private_networks_are_trusted_unless_protected_mode_is_asked_for() {
    among_strangers("trusted", |site| {
        let is_served = |source, server: &Node| ask_from(source, server, "PING\r\n") == "+PONG";
        let server = site.start("--save '' --trust_private_networks");
        assert!(is_served(PRIVATE, &server) && !is_served(PUBLIC, &server));
        assert_eq!(site.connect().ask("CONFIG SET protected-mode yes"), "OK");
        assert!(!is_served(PRIVATE, &server));
        drop(server);
        for setting in ["--protected-mode yes", "--redis_config protected-mode=yes"] {
            assert!(!is_served(PRIVATE, &site.start(&format!("--save '' --trust_private_networks {setting}"))), "{setting}");
        }
    });
}

/// Symptom: a joiner blamed the handshake. Cause: it took the `-DENIED` line for the length of a message.
#[test]
#[ignore = "needs root"]
fn a_joiner_names_protected_mode() {
    among_strangers("denied", |site| {
        let server = site.start("--save ''");
        let (port, seed) = (free_port().to_string(), server.address().to_string());
        let mut joiner = Command::new(program());
        joiner.args(["--cores", "1", "--admin_port", "0", "-p", &port, "--ip", PRIVATE, "--join", &seed]);
        let errors = String::from_utf8(joiner.run_to_end().stderr).unwrap();
        assert!(errors.contains("--join: the server there is in protected mode"), "{errors}");
    });
}

#[test]
fn a_password_guards_all_protocols_and_a_browser_reaches_nothing() {
    let site = Site::new();
    let server = site.start("--save '' --requirepass pw");
    assert!(site.connect().ask("GET k").starts_with("NOAUTH"));
    server.connect().ask("get k\r\n", "CLIENT_ERROR unauthenticated");
    assert!(ring_status(site.port).contains("--cluster_secret_file"));
    drop(server);
    let server = site.start("--save ''");
    let mut browser = server.connect();
    browser.send("POST /k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 16\r\n\r\nset k 0 0 1\r\nv\r\n");
    browser.read_to_end();
    assert_eq!(site.connect().ask("DBSIZE"), "0");
}

/// The complaint of `pbcache ring status`, which calls as a node does.
fn ring_status(port: u16) -> String {
    let mut command = Command::new(program());
    command.args(["ring", "status", "--node", &format!("127.0.0.1:{port}")]).stdout(Stdio::piped()).stderr(Stdio::piped());
    output_of(command).2
}

#[test]
fn a_rule_for_the_default_user_replaces_requirepass() {
    let site = Site::new();
    site.write("users.acl", "user default on >new ~* +@all\n");
    site.write("lines.conf", "user default on >new ~* +@all\nrequirepass old");
    site.write("file.conf", "aclfile users.acl\nrequirepass old");
    for name in ["lines.conf", "file.conf"] {
        let _server = site.start(&format!("--config {name} --save ''"));
        assert!(site.connect().ask("AUTH old").starts_with("WRONGPASS"), "{name}");
        assert_eq!(site.connect().ask("AUTH new"), "OK");
    }
    site.write("users.acl", "user ada on >pw ~* +@all\n");
    let _server = site.start("--config file.conf --save ''");
    assert_eq!(site.connect().ask("AUTH old; ACL LOAD; AUTH ada pw"), "OK; OK; OK");
    assert!(site.connect().ask("PING").starts_with("NOAUTH"));
}

#[test]
fn tls_port_alone_serves_nobody_without_tls() {
    let (site, authority) = (Site::new(), Authority::new());
    let lines = "bind 127.0.0.1\nsave ''\nport 0\ntls-cert-file @node.pem\ntls-key-file @node.key\ncores = 1";
    let start = |more: &str| {
        site.write("redis.conf", &authority.expand(&format!("{lines}\ntls-port {}\n{more}", site.port)));
        let mut command = Command::new(program());
        command.arg(site.path("redis.conf")).current_dir(site.folder.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    };
    assert!(output_of(start("")).2.contains("give --tls_ca"), "Redis asks clients for certificates by default");
    assert!(output_of(start("tls-auth-clients no\njoin = 127.0.0.1:1")).2.contains("--cluster_secret_file"));
    let server = Node::spawn(start("tls-ca-cert-file @ca.pem"), site.port);
    let mut plain = server.connect();
    plain.send("PING\r\n");
    assert!(!plain.read_to_end().starts_with(b"+PONG"));
    assert!(ring_status(site.port).contains("--cluster_secret_file"));
}

#[test]
fn a_command_that_is_renamed_to_nothing_is_forbidden_for_every_user() {
    let site = Site::new();
    site.write("redis.conf", "save \"\"\nrename-command FLUSHALL \"\"\nrename-command config ''\nrename-command NOSUCH \"\"\n");
    let _server = site.start("--config redis.conf");
    let mut client = site.connect();
    assert_eq!(
        client.ask("SET k v; ACL SETUSER default +@all; ACL SETUSER ann on nopass (~* +@all); AUTH ann x"),
        "OK; OK; OK; OK"
    );
    for client in [&mut client, &mut site.connect()] {
        for command in ["FLUSHALL", "CONFIG GET save", "EVAL redis.call('flushall') 0"] {
            assert!(client.ask(command).contains("no permissions"), "{command}");
        }
        assert_eq!(client.ask("GET k"), "v");
    }
}
