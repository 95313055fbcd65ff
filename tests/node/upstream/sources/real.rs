//! The built-in sources against real servers on loopback: nginx with its WebDAV methods, and SeaweedFS as S3.
//!
//! `tests/run long` runs them. `NGINX` and `WEED` name the programs if they are not on the path.

use std::fs;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use support::ports::free_port;
use support::process::Process;
use support::wait::until;

use super::{Cache, PATIENT};
use crate::disk::folder::Site;

/// Starts a server, and waits until it listens.
fn start_server(program: &str, site: &Site, arguments: &str, port: u16) -> Process {
    let mut command = Command::new(std::env::var(program.to_uppercase()).unwrap_or_else(|_| program.into()));
    command.args(arguments.split_whitespace()).current_dir(&site.root).stdout(Stdio::null());
    let child = command.stderr(fs::File::create(site.root.join("server.log")).unwrap()).spawn();
    let mut running = Process::from(child.unwrap_or_else(|error| panic!("{program} cannot be started ({error}); install it")));
    until(|| {
        assert!(running.is_running(), "{}", fs::read_to_string(site.root.join("server.log")).unwrap());
        TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    running
}

/// A write is refused, or its value comes back from the server under its own key, whatever was written or deleted beside it.
fn check_odd_keys(cache: &Cache) {
    let sound = ["plain", "dir/a", "dir/b", "p/q", "é+%?#&=", "a@b:c", "~*()'!", "%2F", "a\\b", "Plain"];
    let odd = ["p//q", "/plain", "dir/", "trail/", "a/../plain", "."];
    sound.iter().for_each(|name| assert_eq!(cache.say(&format!("SET k:{name} of-{name}")), "+OK", "{name}"));
    for command in odd.iter().flat_map(|name| [format!("SET k:{name} odd"), format!("DEL k:{name}")]) {
        assert!(cache.say(&command).starts_with("-UPSTREAM"), "{command}");
    }
    assert_eq!(cache.say("DEL k:Plain"), ":1");
    cache.forget();
    for name in sound {
        assert_eq!(cache.say(&format!("GET k:{name}")), if name == "Plain" { "$-1".into() } else { format!("of-{name}") });
    }
}

/// Reads `r:plain` of a rule with `ttl=1` and `revalidate=yes` until it was reloaded twice, and then until `change` shows.
fn check_revalidation(cache: &mut Cache, value: &str, change: impl FnOnce(&str)) {
    until(|| {
        assert_eq!(cache.say("GET r:plain"), value);
        cache.figure("r:", "loads_found").parse::<u32>().unwrap() >= 3
    });
    change("a value of another length");
    until(|| cache.say("GET r:plain") == "a value of another length");
    assert_eq!(cache.figure("r:", "loads_failed"), "0");
}

const REVALIDATING: &str = "r:/ttl=1/stale_if_away=60/revalidate=yes";

#[test]
#[ignore = "needs nginx"]
fn nginx_keeps_what_the_node_acknowledges() {
    let (site, port) = (Site::new(), free_port());
    fs::create_dir(&site.data).unwrap();
    let temporaries =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let configuration = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}}
         http {{ access_log access.log; {temporaries} gzip on; gzip_types *; gzip_min_length 1; gzip_proxied any;
                 server {{ listen 127.0.0.1:{port}; root data; dav_methods PUT DELETE; create_full_put_path on;
                           if (-f $document_root/closed) {{ return 403; }} }} }}"
    );
    fs::write(site.root.join("nginx.conf"), configuration).unwrap();
    let _nginx = start_server("nginx", &site, &format!("-p {} -c nginx.conf -e stderr", site.root.display()), port);
    let rule = |start: &str| format!("{start}{PATIENT}/stores=values=http://127.0.0.1:{port}/{{rest}}");
    let mut cache = Cache::start(&super::behind(&site, &[rule("k:/write=through"), rule("b:/write=behind")].join(",")));
    check_odd_keys(&cache);
    assert!(
        cache.say("SET b:lock me EX 1").starts_with("-UPSTREAM") && cache.set("b:flags", 1, "v").starts_with("SERVER_ERROR")
    );

    fs::write(site.data.join("closed"), "").unwrap();
    // nginx can never take the first: `plain` is a file.
    assert_eq!(cache.say("SET b:plain/below v"), "+OK");
    (0..100).for_each(|number| assert_eq!(cache.set(&format!("b:{number}"), 0, "v"), "STORED"));
    until(|| cache.figure("b:", "last_failure").contains("403"));
    fs::remove_file(site.data.join("closed")).unwrap();
    until(|| (0..100).all(|number| site.data.join(number.to_string()).exists()));
    assert_eq!([cache.say("GET b:dir/a"), cache.say("GET b:plain/below")], ["of-dir/a", "v"]);

    let mut reader = Cache::start(&format!("--upstream {}", rule(REVALIDATING)));
    check_revalidation(&mut reader, "of-plain", |value| assert_eq!(cache.set("k:plain", 0, value), "STORED"));
    assert!(fs::read_to_string(site.root.join("access.log")).unwrap().matches("GET /plain HTTP/1.1\" 304 ").count() >= 2);
}

#[test]
#[ignore = "needs SeaweedFS"]
#[cfg(feature = "s3")]
fn seaweedfs_keeps_what_the_node_acknowledges() {
    let (site, port) = (Site::new(), free_port());
    fs::create_dir(&site.data).unwrap();
    let identity = r#"{"name": "node", "credentials": [{"accessKey": "id", "secretKey": "hush"}], "actions": ["Admin"]}"#;
    fs::write(site.root.join("s3.json"), format!(r#"{{"identities": [{identity}]}}"#)).unwrap();
    let others =
        ["master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port.grpc"];
    let ports = others.map(|name| format!(" -{name}={}", free_port())).concat();
    let arguments = format!(
        "-logtostderr server -ip=127.0.0.1 -ip.bind=127.0.0.1 -dir=data -master.telemetry=false -master.volumeSizeLimitMB=16 \
         -volume.max=32 -s3 -s3.config=s3.json -s3.port={port} -s3.port.iceberg=0 -s3.localSocket=s3.sock -filer.localSocket=filer.sock{ports}"
    );
    let _weed = start_server("weed", &site, &arguments, port);
    let options =
        format!("--upstream k:{PATIENT}/write=through=s3://shop/{{rest}}?endpoint=http://127.0.0.1:{port}&checksum=yes");
    let start = |secret| Cache::start_in(&options, &[("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", secret)]);
    let mut cache = start("hush");
    // An administrator's first write makes the bucket. A new server then stalls for some seconds, while it makes volumes.
    until(|| (0..10).all(|_| cache.say("SET k:first v") == "+OK"));
    check_odd_keys(&cache);

    let long = "x".repeat(900_000);
    assert_eq!([cache.set("k:flags", 7, &long), cache.set("k:empty", 0, "")], ["STORED"; 2]);
    assert_eq!([cache.say("SET k:lock me PX 300"), cache.say("SET k:session v EX 100000")], ["+OK"; 2]);
    until(|| cache.get("k:lock").is_none());
    cache.forget();
    assert!(cache.get("k:flags") == Some(format!("7 {long}")));
    assert_eq!(["k:empty", "k:lock", "k:session"].map(|key| cache.get(key)), [Some("0 ".into()), None, Some("0 v".into())]);
    let environment = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hush")];
    let conditional = Cache::start_in(&format!("{options}&conditional=yes"), &environment);
    check_odd_keys(&conditional);
    assert_eq!(["SET k:plain new", "DEL k:never", "DEL k:dir/a"].map(|command| conditional.say(command)), ["+OK", ":0", ":1"]);
    cache.forget();
    assert_eq!([cache.say("GET k:plain"), cache.say("GET k:dir/a")], ["new", "$-1"]);
    let mut reader =
        Cache::start_in(&options.replace("k:/", &format!("{REVALIDATING}/")).replace("/write=through", ""), &environment);
    check_revalidation(&mut reader, "new", |value| assert_eq!(cache.set("k:plain", 0, value), "STORED"));
    let mut stranger = start("wrong");
    assert!(stranger.say("GET k:first").starts_with("-UPSTREAMAWAY"));
    assert!(stranger.figure("k:", "last_failure").contains("SignatureDoesNotMatch"));
}
