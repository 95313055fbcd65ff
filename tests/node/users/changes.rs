//! The table changes under its connections: by commands, by files, by a signal, by the admin listener.

use std::process::Command;

use support::node::program;
use support::ports::free_port;
use support::process::RunToEnd;
use support::wait::until;

use super::*;
use crate::admin::asking::ask;

const ALL: &str = "~* &* +@all";

#[test]
fn a_user_that_is_removed_or_off_is_cut_off() {
    for io in ["auto", "epoll"] {
        let node = Guarded::start(&[("ann", ALL), ("bob", ALL)], &["--io", io]);
        for (user, command) in [("ann", "ACL DELUSER ann"), ("bob", "ACL SETUSER bob off")] {
            let mut clients = [node.redis(user), node.redis(user), node.redis(user), node.text(user)];
            assert_eq!(say(&mut clients[1], "SUBSCRIBE news"), "[subscribe, news, 1]");
            clients[2].send(array("BLPOP list 0"));
            until(|| node.admin("CLIENT LIST").contains(&format!("cmd=blpop user={user}")));
            clients[3].ask("watch\r\n", "OK\r\n");
            assert!(!node.admin(command).starts_with('-'));
            clients.iter_mut().for_each(is_closed);
            assert_eq!(say(&mut node.server.connect(), &format!("AUTH {user} {user}{SECRET}")), WRONG_PASSWORD);
        }
        assert_eq!([node.admin("RPUSH list 1"), node.admin("LLEN list")], ["1", "1"]);
    }
}

#[test]
fn lost_rights_hold_at_once_and_new_ones_disturb_nobody() {
    let node = Guarded::start(&[("ann", ALL)], &[]);
    let (mut plain, mut news, mut gossip, mut waiter) =
        (node.redis("ann"), node.redis("ann"), node.redis("ann"), node.redis("ann"));
    let (mut text, mut watcher, mut midway) = (node.text("ann"), node.text("ann"), node.redis("ann"));
    talk(&mut news, &[("SUBSCRIBE news", "[subscribe, news, 1]")]);
    talk(&mut gossip, &[("SUBSCRIBE gossip", "[subscribe, gossip, 1]")]);
    waiter.send(array("BLPOP list 0").repeat(2));
    watcher.ask("watch evictions\r\n", "OK\r\n");
    midway.ask("PING\r\n*3\r\n$4\r\nMGET\r\n$1\r\na\r\n", "+PONG\r\n");
    assert_eq!([node.admin("ACL SETUSER ann >another (~more +get)"), node.admin("RPUSH list 1")], ["OK", "1"]);
    assert_eq!(reply(&mut waiter), "[list, 1]");
    until(|| node.admin("CLIENT LIST").contains("flags=b"));
    assert_eq!(node.admin("ACL SETUSER ann resetkeys ~own resetchannels &news -monitor"), "OK");
    [gossip, waiter, watcher, midway].iter_mut().for_each(is_closed);
    talk(&mut plain, &[("SET other 1", NO_KEY), ("SET own 1", "OK"), ("PUBLISH news 1", "1")]);
    assert_eq!(reply(&mut news), "[message, news, 1]");
    text.ask("set other 0 0 1\r\n1\r\n", "CLIENT_ERROR this user");
}

#[test]
fn a_monitor_that_loses_its_right_is_cut_off() {
    let node = Guarded::start(&[("ann", ALL)], &[]);
    let mut monitor = node.redis("ann");
    assert_eq!([say(&mut monitor, "MONITOR"), node.admin("ACL SETUSER ann -monitor")], ["OK", "OK"]);
    assert_eq!(node.admin("SET later 1"), "OK");
    assert!(!String::from_utf8_lossy(&monitor.read_to_end()).contains("later"));
    is_closed(&mut monitor);
}

#[test]
fn requirepass_guards_all_protocols_and_spares_who_is_connected() {
    let server = Node::start(&["--cores", "2"]);
    let mut earlier = server.connect();
    talk(&mut earlier, &[("CONFIG SET requirepass sesame", "OK"), ("CONFIG GET requirepass", "[requirepass, (redacted)]")]);
    talk(&mut server.connect(), &[("GET a", NO_AUTH), ("AUTH wrong", WRONG_PASSWORD), ("AUTH sesame", "OK"), ("GET a", "nil")]);
    server.connect().ask(format!("get a\r\n{}", text_login("default sesame")), "CLIENT_ERROR unauthenticated\r\nSTORED\r\n");
    assert_eq!(
        [
            ask(server.port, "GET", "/a", "", "").status,
            ask(server.port, "GET", "/a", "Authorization: Bearer sesame\r\n", "").status
        ],
        [401, 204]
    );
    talk(&mut earlier, &[("CONFIG SET requirepass ", "OK")]);
    talk(&mut server.connect(), &[("GET a", "nil")]);
}

#[test]
fn the_files_are_read_again_and_a_wrong_one_changes_nothing() {
    let (site, admin_port) = (Site::new(), free_port());
    let token = write(&site, "token", "the-token-of-the-admin-listener");
    let password = write(&site, "password", "the-first-password\n");
    let [token, password] = [&token, &password].map(|path| path.to_str().unwrap());
    let node = Guarded::start(
        &[],
        &["--requirepass_file", password, "--admin_port", &admin_port.to_string(), "--admin_token_file", token],
    );
    let fields = "Authorization: Bearer the-token-of-the-admin-listener\r\nContent-Type: application/json\r\n";
    let act = || ask(admin_port, "POST", "/api/v1/actions/reload_users", fields, "{}").status;
    let mut admin = node.redis("admin");
    write(&node.site, "users", &file(&[("ann", "")]));
    write(&site, "password", "the-second-password\n");
    node.server.signal(libc::SIGHUP);
    until(|| say(&mut admin, "ACL USERS") == "[admin, ann, default]");
    talk(&mut node.server.connect(), &[("AUTH the-first-password", WRONG_PASSWORD), ("AUTH the-second-password", "OK")]);
    write(&node.site, "users", &file(&[("bob", ""), ("eve", "+nosuch")]));
    assert!(say(&mut admin, "ACL LOAD").ends_with("line 5: Unknown command or category name in ACL"));
    assert_eq!((act(), say(&mut admin, "ACL USERS")), (409, "[admin, ann, default]".into()));
    write(&node.site, "users", &file(&[("bob", "")]));
    assert_eq!((act(), say(&mut admin, "ACL USERS")), (200, "[admin, bob, default]".into()));
    assert_eq!(ask(admin_port, "GET", "/api/v1/key?key=a", "", "").status, 403);
    assert!(ask(admin_port, "GET", "/metrics", "", "").body.contains("pbcache_access_denied_total{reason=\"auth\"} 1\n"));
}

#[test]
fn what_is_saved_is_loaded_alike() {
    let node = Guarded::start(&[], &[]);
    let mut admin = node.redis("admin");
    let rules = "on >one >two %W~a %r~a %R~b[)] &c* +@read -keys +config|get +select|0 (%W~d* +set) (allkeys +@hash -@write)";
    talk(&mut admin, &[(&format!("ACL SETUSER ann {rules}"), "OK"), ("ACL SAVE", "OK")]);
    let listed = say(&mut admin, "ACL LIST");
    talk(&mut admin, &[("ACL DELUSER ann", "1"), ("ACL LOAD", "OK"), ("ACL LIST", &listed)]);
    let path = node.site.root.join("users");
    assert!(!fs::read_to_string(&path).unwrap().contains(SECRET));
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    talk(&mut node.server.connect(), &[("AUTH ann two", "OK"), ("SELECT 0", "OK"), ("SET d 1", "OK"), ("SET a 1", NO_KEY)]);
}

#[test]
fn a_node_does_not_start_with_a_door_left_open() {
    let site = Site::new();
    let with = |text: &str, more: &str| format!("--users_file {} {more}", write(&site, "users", text).display());
    site.is_refused(&with("# nobody\n", ""), "names no user");
    site.is_refused(&with("ann:\n", ""), "line 1: it is neither");
    site.is_refused(&with("ann:one\nann:two\n", ""), "line 2: an earlier line has the same user");
    site.is_refused(&with(&file(&[]), "--join 127.0.0.1:1"), "give all nodes --cluster_secret_file");
    site.is_refused(&format!("--requirepass_file {}", write(&site, "password", "\n").display()), "must hold one line");
}

fn ring_tool(node: &Guarded, words: &[&str]) -> String {
    let mut command = Command::new(program());
    let output = command.arg("ring").args(words).args(["--node", &node.server.address().to_string()]).run_to_end();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn tools_need_the_secret_of_the_cluster_or_a_login() {
    let site = Site::new();
    let (secret, login) =
        (write(&site, "secret", &"s3cret".repeat(8)), write(&site, "login", &format!("admin:admin{SECRET}\n")));
    let [secret, login] = [&secret, &login].map(|path| path.to_str().unwrap());
    let (without, with) = (Guarded::start(&[], &[]), Guarded::start(&[], &["--cluster_secret_file", secret]));
    assert!(ring_tool(&without, &["status"]).contains("give it and them --cluster_secret_file"));
    assert!(ring_tool(&with, &["status", "--cluster_secret_file", secret]).contains("normal"));
    let open = Node::start(&["--cores", "1"]);
    open.connect().ask("set a 0 0 1\r\n1\r\n", "STORED\r\n");
    let source = open.address().to_string();
    assert!(ring_tool(&without, &["copy", &source]).contains("asks for a password; give --login_file"));
    assert!(ring_tool(&without, &["copy", &source, "--login_file", login]).starts_with("1 item copied"));
    assert_eq!([without.admin("GET a"), say(&mut open.connect(), "DBSIZE")], ["1", "1"]);
}
