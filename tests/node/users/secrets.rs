//! No password shows anywhere, whichever way it has come.

use std::io::{BufRead, BufReader};

use support::node::command;
use support::ports::free_port;
use support::process::Process;

use super::*;
use crate::admin::asking::{ask, get};
use crate::disk::folder::PATIENCE;

#[test]
fn no_output_of_the_node_has_a_password() {
    let (site, port, admin_port) = (Site::new(), free_port(), free_port());
    let path = write(&site, "users", &file(&[("ann", "~* +@read")]));
    let options = ["--cores", "1", "-vv", "-Y", path.to_str().unwrap(), "--admin_port", &admin_port.to_string()];
    let mut child = Process::spawn(&mut command(port, &options));
    child.first_line();
    let errors = child.stderr.take().unwrap();
    let log = std::thread::spawn(|| std::io::read_to_string(errors).unwrap());
    let mut node = Guarded { server: Node::new(child, port), site };
    let (mut admin, mut monitor, mut watcher) = (node.redis("admin"), node.redis("admin"), node.text("admin"));
    assert_eq!([say(&mut admin, "CONFIG SET slowlog-log-slower-than 0"), say(&mut monitor, "MONITOR")], ["OK", "OK"]);
    watcher.ask("watch fetchers mutations connevents\r\n", "OK\r\n");
    write(
        &node.site,
        "users",
        &format!("user eve on >spaced {SECRET}\nlonely{SECRET}\nuser bob <{SECRET}\nuser eve (>{SECRET})\n"),
    );
    let mut shown = Vec::new();
    for request in [
        "AUTH admin admin$",
        "AUTH admin$ admin",
        "HELLO 2 AUTH admin admin$",
        "AUTH a b $",
        "ACL SETUSER bob on >bob$",
        "ACL SETUSER bob <other$",
        "ACL SETUSER bob #other$",
        "ACL SETUSER bob (+get >other$)",
        "CONFIG SET requirepass default$",
        "ACL LOAD",
    ] {
        let request = request.replace('$', SECRET);
        shown.push(say(&mut admin, &request));
        admin.send(format!("{request}\r\n"));
        shown.push(reply(&mut admin));
    }
    talk(&mut admin, &[("MULTI", "OK"), (&format!("ACL SETUSER bob >queued{SECRET}"), "QUEUED"), ("EXEC", "[OK]")]);
    node.server.signal(libc::SIGHUP);
    shown.push(ask(port, "GET", "/a", &format!("Authorization: Bearer wrong{SECRET}\r\n"), "").body);
    node.text("ann").ask("get last\r\n", "END\r\n");
    let questions = [
        "SLOWLOG GET 128",
        "ACL LOG",
        "ACL LIST",
        "ACL GETUSER bob",
        "CONFIG GET *",
        "INFO everything",
        "CLIENT LIST",
        "ECHO last",
    ];
    shown.extend(questions.map(|question| say(&mut admin, question)));
    assert!(shown.iter().any(|text| text.contains("[AUTH, (redacted), (redacted)]")), "the slow log has the logins");
    for client in [&monitor, &watcher] {
        let lines = BufReader::new(&client.stream).lines().map(Result::unwrap);
        shown.extend(lines.take_while(|line| !line.contains("last")));
    }
    for group in ["", " settings", " conns"] {
        let mut client = node.text("admin");
        client.send(format!("stats{group}\r\n"));
        shown.extend(client.lines_until("END"));
    }
    shown.extend(["/metrics", "/api/v1/settings", "/api/v1/conns", "/api/v1/slow"].map(|path| get(admin_port, path).body));
    node.server.signal(libc::SIGTERM);
    assert_eq!(node.server.wait(PATIENCE), Some(0));
    let log = log.join().unwrap();
    assert!(log.contains("audit user=(unknown) protocol=resp from=127.0.0.1 result=refused"), "{log}");
    assert!(log.contains("the users stay as they were"), "{log}");
    shown.iter().chain([&log]).for_each(|text| assert!(!text.contains(SECRET), "{text}"));
}
