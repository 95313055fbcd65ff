//! Everything that a plain connection does, over TLS, and what only TLS can get wrong: records.
//!
//! Lives here: conversations. Not here: options, files and certificates (`setup`).

use std::io::{Read, Write};
use std::time::Duration;

use rustls::crypto::CryptoProvider;
use rustls::{HandshakeKind, ProtocolVersion};
use support::node::{self, Node};
use support::ports::free_port;
use support::random::Random;
use support::uring;
use support::wait::until;

use super::{Authority, ENGINES, Secure, connect, plain, provider, rest};
use crate::disk::folder::{PATIENCE, array};

fn set(client: &mut Secure, key: &str, value: &[u8]) {
    client.ask([format!("set {key} 0 0 {}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat(), "STORED\r\n");
}

fn found(key: &str, value: &[u8]) -> Vec<u8> {
    [format!("VALUE {key} 0 {}\r\n", value.len()).as_bytes(), value, b"\r\nEND\r\n"].concat()
}

fn noise(random: &mut Random, bytes: usize) -> Vec<u8> {
    (0..bytes).map(|_| random.next() as u8).collect()
}

/// The bytes that the client would send now, with this request.
fn sealed(client: &mut Secure, request: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    client.stream.conn.writer().write_all(request.as_bytes()).unwrap();
    while client.stream.conn.wants_write() {
        client.stream.conn.write_tls(&mut bytes).unwrap();
    }
    bytes
}

#[test]
fn every_protocol_is_spoken() {
    let authority = Authority::new();
    for engine in uring::usable(ENGINES) {
        let server = authority.start(&format!("--tls only --cores 2 --io {engine}"));
        set(&mut authority.connect(server.port), "k", b"abc");
        authority.connect(server.port).ask(array("GET k"), "$3\r\nabc\r\n");
        let mut binary = authority.connect(server.port);
        binary.ask([&[0x80, 0x0a][..], &[0; 22]].concat(), [&[0x81, 0x0a][..], &[0; 22]].concat());
        for (request, status, end) in [("GET /k", "200", "abc"), ("PUT /k x", "400", "")] {
            let mut http = authority.connect(server.port);
            http.send(format!(
                "GET /k HTTP/1.1\r\nHost: localhost\r\n\r\n{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
            ));
            let answers = rest(&mut http);
            let last = answers.rsplit("HTTP/1.1 ").next().unwrap();
            assert!(answers.contains("abc") && last.contains(status) && last.ends_with(end), "{engine}: {answers}");
        }
    }
}

#[test]
fn every_cipher_carries_records_of_every_size_and_sessions_resume() {
    let (authority, random) = (Authority::new(), &mut Random(1));
    let server = authority.start("--tls only --cores 1");
    let suites = provider().cipher_suites.into_iter().filter(|suite| !format!("{suite:?}").contains("RSA"));
    for suite in suites {
        let config = authority.config(CryptoProvider { cipher_suites: vec![suite], ..provider() }, None);
        for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
            let mut client = connect(config.clone(), server.port);
            // An answer has 22 bytes beside a value of five digits.
            for bytes in [0, 1, 16_361, 16_362, 16_363, 16_384, 16_385, 49_152, 200_000] {
                let value = noise(random, bytes);
                set(&mut client, "k", &value);
                client.ask("get k\r\n", found("k", &value));
                if suite.version().version == ProtocolVersion::TLSv1_3 {
                    client.stream.conn.refresh_traffic_keys().unwrap();
                }
            }
            assert_eq!(client.stream.conn.handshake_kind(), Some(kind), "{suite:?}");
            client.send("mn\r\nquit\r\n");
            assert_eq!(rest(&mut client), "MN\r\n");
        }
    }
}

#[test]
fn handshakes_and_records_may_be_cut_at_every_byte() {
    let authority = Authority::new();
    let send = |client: &mut Secure, part: &[u8]| {
        client.stream.sock.write_all(part).unwrap();
        // Mostly long enough for the part to be read alone.
        std::thread::sleep(Duration::from_micros(500));
    };
    for engine in uring::usable(ENGINES) {
        let server = authority.start(&format!("--tls auto --cores 1 --io {engine}"));
        let mut client = authority.connect(server.port);
        let mut request = "set n 0 0 1\r\n0\r\n";
        while client.stream.conn.is_handshaking() || client.stream.conn.wants_write() {
            sealed(&mut client, std::mem::take(&mut request)).chunks(1).for_each(|byte| send(&mut client, byte));
            if client.stream.conn.is_handshaking() {
                assert_ne!(client.stream.conn.read_tls(&mut client.stream.sock).unwrap(), 0);
                client.stream.conn.process_new_packets().unwrap();
            }
        }
        client.expect("STORED\r\n");
        for cut in 1..64 {
            let bytes = [sealed(&mut client, "incr n 1\r\nin"), sealed(&mut client, "cr n 1\r\n")].concat();
            send(&mut client, &bytes[..cut]);
            send(&mut client, &bytes[cut..]);
            client.expect(format!("{}\r\n{}\r\n", 2 * cut - 1, 2 * cut));
        }
        // The end of the input comes with the last request, which is still answered.
        client.stream.conn.writer().write_all(b"mn\r\n").unwrap();
        client.stream.conn.send_close_notify();
        assert_eq!(rest(&mut client), "MN\r\n");
    }
}

#[test]
#[ignore = "slow"]
fn a_damaged_or_repeated_record_ends_the_connection_without_effect() {
    let (authority, random) = (Authority::new(), &mut Random(2));
    for engine in uring::usable(ENGINES) {
        let server = authority.start(&format!("--tls only --cores 2 --io {engine}"));
        let mut witness = authority.connect(server.port);
        set(&mut witness, "n", b"0");
        for suite in provider().cipher_suites.into_iter().filter(|suite| format!("{suite:?}").contains("AES_128")).take(2) {
            let config = authority.config(CryptoProvider { cipher_suites: vec![suite], ..provider() }, None);
            for at in 0..32 {
                let mut client = connect(config.clone(), server.port);
                client.ask("mn\r\n", "MN\r\n");
                let mut record = sealed(&mut client, "incr n 1\r\n");
                record[at] ^= 1 << random.below(8);
                // A longer length is waited for.
                _ = client.stream.sock.write_all(&[record, vec![0; 20_000]].concat());
                assert_eq!(client.read_to_end(), b"", "{engine}: {suite:?}: byte {at}");
            }
        }
        let mut client = authority.connect(server.port);
        client.ask("mn\r\n", "MN\r\n");
        let record = sealed(&mut client, "incr n 1\r\n");
        client.stream.sock.write_all(&record.repeat(2)).unwrap();
        assert!(client.stream.read_to_end(&mut Vec::new()).unwrap_err().to_string().contains("BadRecordMac"));
        witness.ask("get n\r\n", found("n", b"1"));
        until(|| witness.stat("", "curr_connections") == "1");
    }
}

#[test]
#[ignore = "slow"]
fn garbage_in_a_handshake_ends_it() {
    let (authority, random) = (Authority::new(), &mut Random(3));
    for engine in uring::usable(ENGINES) {
        let server = authority.start(&format!("--tls only --cores 2 --io {engine}"));
        let mut witness = authority.open(server.port);
        for round in 0..200 {
            let mut client = authority.connect(server.port);
            let mut hello = sealed(&mut client, "");
            let at = 1 + random.below(hello.len() as u64 - 1) as usize;
            match round % 3 {
                0 => hello[at] ^= 1 << random.below(8),
                1 => hello.truncate(at),
                _ => hello = [&hello[..at], &noise(random, 70_000)].concat(),
            }
            _ = client.stream.sock.write_all(&hello);
            _ = client.stream.sock.shutdown(std::net::Shutdown::Write);
            _ = client.stream.sock.read_to_end(&mut Vec::new());
        }
        until(|| witness.stat("", "ssl_handshake_errors") == "200" && witness.stat("", "curr_connections") == "1");
    }
}

#[test]
#[ignore = "slow"]
fn stalled_handshakes_delay_nobody_and_are_closed() {
    let authority = Authority::new();
    let servers: Vec<_> = uring::usable(ENGINES)
        .into_iter()
        .map(|engine| authority.start(&format!("--tls only --cores 2 --conn_limit 200 --io {engine}")))
        .collect();
    let stall = |server: &Node, number: usize| {
        let mut client = authority.connect(server.port);
        let hello = sealed(&mut client, "");
        client.stream.sock.write_all(&hello[..[0, 1, 50, hello.len()][number % 4]]).unwrap();
        client.stream.sock
    };
    let stalled: Vec<_> = servers.iter().flat_map(|server| (0..100).map(|number| stall(server, number))).collect();
    let mut served: Vec<_> = servers.iter().map(|server| authority.open(server.port)).collect();
    served.iter_mut().for_each(|client| client.ask("mn\r\n", "MN\r\n"));
    for mut socket in stalled {
        socket.read_to_end(&mut Vec::new()).unwrap();
    }
    served.iter_mut().for_each(|client| until(|| client.stat("", "curr_connections") == "1"));
}

#[test]
#[ignore = "slow"]
fn slow_readers_of_large_values_get_everything_and_cost_little_memory() {
    let authority = Authority::new();
    let value = noise(&mut Random(4), 1 << 20).repeat(12);
    for engine in uring::usable(ENGINES) {
        let server = authority.start(&format!("--tls only --cores 2 -m 128 -I 32m --io {engine}"));
        let mut writer = authority.connect(server.port);
        set(&mut writer, "large", &value);
        set(&mut writer, "small", &value[..10_000]);
        let before_bytes = server.data_bytes();
        let mut readers: Vec<_> = (0..20).map(|_| authority.open(server.port)).collect();
        let requests = ["get large\r\n".to_string(), "get small\r\n".repeat(1000)];
        for (index, reader) in readers.iter_mut().enumerate() {
            reader.ask(&requests[index % 2], "VALUE ");
        }
        writer.ask("mn\r\n", "MN\r\n");
        let grown_bytes = server.data_bytes().saturating_sub(before_bytes);
        assert!(grown_bytes < 24 << 20, "{engine}: {grown_bytes} bytes for 220 MB of answers");
        readers[0].expect(&found("large", &value)[6..]);
        readers[1].expect(&found("small", &value[..10_000]).repeat(1000)[6..]);
        drop(readers);
        until(|| writer.stat("", "curr_connections") == "1");
    }
}

#[test]
#[ignore = "slow"]
fn subscribers_waiters_and_long_answers_are_served() {
    let authority = Authority::new();
    for engine in uring::usable(ENGINES) {
        let server = authority.start(&format!("--tls only --cores 2 --io {engine}"));
        let [mut subscriber, mut waiter, mut leaver, mut actor] = [(); 4].map(|()| authority.open(server.port));
        subscriber.ask(array("SUBSCRIBE c"), "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
        let word = "w".repeat(5000);
        actor.ask(array(&format!("PUBLISH c {word}")).repeat(100), ":1\r\n".repeat(100));
        subscriber.expect(array(&format!("message c {word}")).repeat(100));
        // A client that has said its last word takes no element, though its socket stays open.
        leaver.ask(array("PING") + &array("BLPOP q 0"), "+PONG\r\n");
        leaver.stream.conn.send_close_notify();
        assert_eq!(leaver.read_to_end(), b"");
        waiter.ask(array("PING") + &array("BLPOP q 0"), "+PONG\r\n");
        actor.ask(array("RPUSH q job"), ":1\r\n");
        waiter.expect(array("q job"));
        for count in 1..=600 {
            actor.ask(array(&format!("RPUSH list {word}")), format!(":{count}\r\n"));
        }
        actor.ask(array("LRANGE list 0 -1") + &array("PING"), array(&[word.as_str(); 600].join(" ")) + "+PONG\r\n");
    }
}

#[test]
fn a_connection_takes_its_keys_and_a_cut_record_to_another_core() {
    let authority = Authority::new();
    let server = authority.start("--tls only --cores 4");
    let mut client = authority.connect(server.port);
    client.ask("mn\r\n", "MN\r\n");
    let mut tail = Vec::new();
    for number in 0..3000 {
        let record = sealed(&mut client, &format!("set {{{}}}{number} 0 0 1\r\nx\r\n", number / 300));
        // Each send ends within the next record.
        client.stream.sock.write_all(&[&tail, &record[..9]].concat()).unwrap();
        client.expect(if tail.is_empty() { "" } else { "STORED\r\n" });
        tail = record[9..].to_vec();
    }
    client.stream.sock.write_all(&tail).unwrap();
    client.expect("STORED\r\n");
    let moved: u32 = (0..4).map(|core| client.stat("shards", &format!("{core}:moved")).parse::<u32>().unwrap()).sum();
    assert!(moved > 1, "{moved}");
}

#[test]
fn a_successor_takes_the_port_for_tls_and_the_predecessor_ends_its_connections_in_order() {
    let authority = Authority::new();
    for engine in uring::usable(ENGINES) {
        let tls_port = free_port();
        let options =
            format!("--tls_port {tls_port} --tls_cert @node.pem --tls_key @node.key --takeover @t --cores 2 --io {engine}");
        let options = authority.expand(&options);
        let options: Vec<_> = options.split(' ').collect();
        let mut old = Node::start(&options);
        let (mut idle, mut stalled) = (authority.connect(tls_port), plain(tls_port));
        idle.ask("mn\r\n", "MN\r\n");
        stalled.send([22, 3]);
        let new = Node::spawn(node::command(old.port, &options), old.port);
        assert_eq!((rest(&mut idle), stalled.read_to_end(), old.wait(PATIENCE)), (String::new(), Vec::new(), Some(0)));
        assert_eq!(authority.connect(tls_port).stat("", "pid"), new.pid().to_string());
    }
}

/// Symptom: beside 1,100 stalled handshakes a client waited until their time was over. Cause: each kept one of 1,024 places from its first
/// byte. Cure: a place needs a whole hello, and a slow client loses it when none is free.
#[test]
#[ignore = "slow"]
fn stalled_handshakes_make_room_for_others() {
    let authority = Authority::new();
    let config = authority.config(provider(), None);
    for is_whole in [false, true] {
        let server = authority.start("--tls only --cores 1 --conn_limit 3000 --listen_backlog 2048");
        let mut model = connect(config.clone(), server.port);
        let hello = sealed(&mut model, "");
        let stall = |_| {
            let mut client = plain(server.port);
            client.send(if is_whole { &hello[..] } else { &hello[..3] });
            client.stream
        };
        let mut stalled: Vec<_> = (0..1100).map(stall).collect();
        let mut client = authority.connect(server.port);
        client.ask("mn\r\n", "MN\r\n");
        let errors_count: usize = client.stat("", "ssl_handshake_errors").parse().unwrap();
        // The client has not had to wait for the end of their time.
        let last = stalled.last_mut().unwrap();
        last.set_nonblocking(true).unwrap();
        assert_eq!(last.read_to_end(&mut Vec::new()).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
        assert!(is_whole || errors_count == 0, "{errors_count}");
    }
}

/// Symptom: a client that was killed read an unexpected end of file. Cause: its socket was shut down from outside, so no alert could follow.
/// Cure: the owner of the socket closes it.
#[test]
#[ignore = "slow"]
fn a_connection_that_the_node_ends_gets_close_notify() {
    let authority = Authority::new();
    authority.write("users", "user default on nopass ~* &* +@all\n");
    authority.write("token", "a-token-of-thirty-two-bytes-or-more");
    for engine in uring::usable(ENGINES) {
        let admin_port = free_port();
        let server = authority.start(&format!(
            "--tls auto --cores 2 -Y @users --admin_port {admin_port} --admin_token_file @token --io {engine}"
        ));
        let mut operator = server.connect();
        for way in ["CLIENT KILL USER web", "ACL DELUSER web", "admin"] {
            for (request, answer) in [("PING", "+PONG"), ("BLPOP q 0", ""), ("SUBSCRIBE c", ":1"), ("MONITOR", "+OK")] {
                operator.ask(array("ACL SETUSER web on nopass ~* &* +@all"), "+OK\r\n");
                let mut client = authority.connect(server.port);
                client.ask(array("AUTH web any") + &array("CLIENT ID") + &array(request), "+OK\r\n:");
                let id = client.line();
                while !answer.is_empty() && client.line() != answer {}
                if way == "admin" {
                    let fields =
                        "Content-Type: application/json\r\nAuthorization: Bearer a-token-of-thirty-two-bytes-or-more\r\n";
                    assert_eq!(
                        crate::admin::asking::ask(
                            admin_port,
                            "POST",
                            "/api/v1/clients/close",
                            fields,
                            &format!(r#"{{"id":{id}}}"#)
                        )
                        .status,
                        200
                    );
                } else {
                    operator.ask(array(way), ":1\r\n");
                }
                rest(&mut client);
            }
        }
        operator.ask(array("RPUSH q job") + &array("LLEN q"), ":1\r\n:1\r\n");
    }
}

#[test]
#[ignore = "slow"]
fn a_pipeline_that_is_written_before_any_answer_is_read_gets_all_answers() {
    let (authority, key, count) = (Authority::new(), "k".repeat(200), 100_000);
    for engine in uring::usable(ENGINES) {
        let server = authority.start(&format!("--tls only --cores 1 --memory_size 256 --io {engine}"));
        let mut client = authority.connect(server.port);
        set(&mut client, &key, b"abc");
        for _ in 0..count / 100 {
            let records = sealed(&mut client, &format!("get {key}\r\n").repeat(100));
            client.stream.sock.write_all(&records).expect(engine);
        }
        let expected = found(&key, b"abc").repeat(count);
        let mut answers = vec![0; expected.len()];
        client.stream.read_exact(&mut answers).expect(engine);
        assert!(answers == expected, "{engine}");
    }
}
