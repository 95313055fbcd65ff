//! Files of users and passwords, as people type and save them.

use support::ports::free_port;

use super::*;

/// Symptom: the wrapped line `~jobs:*` became the user `~jobs` with the password `*` and all rights. Cause: every line with a colon was
/// taken for `NAME:PASSWORD`. Cure: that form needs a name that begins as a word, and no deeper indentation than the line before.
#[test]
fn a_stray_line_is_no_user() {
    let site = Site::new();
    let lines = [
        "    ~jobs:*",
        "~jobs:*",
        "\tjobs:*",
        "%R~cache:*",
        "&news:*",
        ";old:secret",
        "//old:secret",
        "\u{200b}web:secret",
        "user\u{a0}web\u{a0}on\u{a0}>secret\u{a0}~web:*",
        "user web\u{a0}on >secret",
        "user web on >secret +@all ~*\u{a0}-@dangerous",
    ];
    for line in lines {
        let path = write(&site, "users", &format!("user worker on >worker{SECRET} +@read\n{line}\n"));
        site.is_refused(&format!("--users_file {}", path.display()), "is refused: line 2: ");
    }
    let path = write(&site, "users", "  _web:one two\n  7:~a:*\n  jörg:three\n    user ann on >four\n");
    let server = Node::start(&["--cores", "1", "-Y", path.to_str().unwrap()]);
    for token in ["_web one two", "7 ~a:*", "jörg three", "ann four"] {
        server.connect().ask(text_login(token), "STORED\r\n");
    }
}

/// Symptom: with a password in UTF-16 the node started, and nobody could log in. Cause: each option read its file in its own way. Cure: one
/// reader for all.
#[test]
fn encodings_and_line_ends_change_no_password() {
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    let site = Site::new();
    let [users, password] = [("users", file(&[])), ("password", "first".into())].map(|(name, text)| write(&site, name, &text));
    let server =
        Node::start(&["--cores", "1", "-Y", users.to_str().unwrap(), "--requirepass_file", password.to_str().unwrap()]);
    let mut admin = server.connect();
    talk(&mut admin, &[("AUTH first", "OK")]);
    for (index, encode) in encodings.into_iter().enumerate() {
        for (mark, end) in [("", "\n"), ("", "\r"), ("\u{feff}", "\r\n")] {
            let secret = format!("größe-{index}-{}", mark.len() + usize::from(end.as_bytes()[0]));
            fs::write(&users, encode(&format!("{mark}# two{end}ann:{secret}{end}{mark}user bob on >{secret}{end}"))).unwrap();
            fs::write(&password, encode(&format!("{mark}{secret}"))).unwrap();
            talk(&mut admin, &[("ACL LOAD", "OK")]);
            for name in ["ann", "bob", "default"] {
                talk(&mut server.connect(), &[(&format!("AUTH {name} {secret}"), "OK")]);
            }
        }
    }
    fs::write(&password, b"gr\xf6\xdfe\r\n").unwrap();
    talk(&mut admin, &[("ACL LOAD", "OK")]);
    server.connect().ask(b"*2\r\n$4\r\nAUTH\r\n$5\r\ngr\xf6\xdfe\r\n", "+OK\r\n");
    fs::write(&password, [encodings[1]("\u{feff}secret"), b"\n".into()].concat()).unwrap();
    assert!(say(&mut admin, "ACL LOAD").ends_with("mixed encodings; save it as UTF-8 text"));
}

/// Symptom: a device as the ring's secret took all memory. Cause: the file was read to its end. Cure: every reader has a bound.
#[test]
fn a_file_that_is_too_long_is_refused() {
    let site = Site::new();
    let path = write(&site, "long", "");
    fs::File::options().write(true).open(&path).unwrap().set_len(17 << 20).unwrap();
    let token = format!("--admin_port {} --admin_token_file", free_port());
    for option in ["--users_file", "--requirepass_file", "--cluster_secret_file", &token] {
        site.is_refused(&format!("{option} {}", path.display()), "long is larger than");
    }
}
