//! A folder as an upstream.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use support::node::Node;
use support::ports::free_port;
use support::wait::until;

use super::{Cache, PATIENT, behind, command, refusal};
use crate::disk::folder::{PATIENCE, Site};

const MARK: &str = ".pbcache-folder";

fn empty_site() -> Site {
    let site = Site::new();
    fs::create_dir(&site.data).unwrap();
    site
}

fn upstream(site: &Site, settings: &str, query: &str) -> String {
    format!("f:{PATIENT}{settings}=file://{}/{{rest}}{query}", site.data.display())
}

fn start(site: &Site, settings: &str, query: &str) -> Cache {
    Cache::start(&format!("--upstream {}", upstream(site, settings, query)))
}

fn site(settings: &str) -> (Site, Cache) {
    let site = empty_site();
    let cache = start(&site, settings, "");
    (site, cache)
}

#[test]
fn a_key_reads_its_own_file_and_nothing_else() {
    let (site, mut cache) = site("");
    fs::create_dir(site.data.join("sub")).unwrap();
    for (name, value) in [("a.png", "image"), ("b%2Fc", "slash"), (".hidden", "no"), ("../outside", "no"), ("sub/x", "no")] {
        fs::write(site.data.join(name), value).unwrap();
    }
    assert!(std::process::Command::new("mkfifo").arg(site.data.join("pipe")).status().unwrap().success());
    assert_eq!([cache.get("f:a.png").unwrap(), cache.get("f:b/c").unwrap()], ["0 image", "0 slash"]);
    let absent = [".hidden", "../outside", "..%2Foutside", "sub/x", "sub", "pipe", "", &"%".repeat(200)];
    absent.iter().for_each(|name| assert_eq!(cache.get(&format!("f:{name}")), None, "{name}"));
    assert_eq!(cache.figure("f:", "loads_absent"), absent.len().to_string());

    fs::File::create(site.data.join("large")).unwrap().set_len(100 << 20).unwrap();
    assert!(cache.get("f:large").is_none() && cache.figure("f:", "last_failure").contains("--max_item_size"));
    fs::remove_dir_all(&site.data).unwrap();
    assert!(cache.get("f:new").is_none() && cache.figure("f:", "last_failure") == "the folder is gone");
}

#[test]
fn a_write_replaces_the_file_whole_and_leaves_no_other() {
    let (site, mut cache) = site("/write=through");
    let names = || {
        fs::read_dir(&site.data)
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .filter(|name| name != MARK)
            .collect::<Vec<_>>()
    };
    assert_eq!(cache.set("f:.a/b", 0, "old"), "STORED");
    let path = site.data.join("%2Ea%2Fb");
    let reader = fs::File::open(&path).unwrap();
    assert_eq!(cache.set("f:.a/b", 0, "new"), "STORED");
    assert_eq!([std::io::read_to_string(reader).unwrap(), fs::read_to_string(&path).unwrap()], ["old", "new"]);
    assert!(cache.set("f:", 0, "v").starts_with("SERVER_ERROR"));
    assert_eq!(names(), ["%2Ea%2Fb"]);
    cache.client.ask("delete f:.a/b\r\n", "DELETED\r\n");
    assert!(names().is_empty());
}

/// Symptom: writes behind were answered and then dropped. Cause: a folder took no flags, no long names and no dots between slashes.
/// Cure: an attribute of the file, a hash in the name, and escapes alone.
#[test]
fn a_folder_keeps_flags_and_any_key() {
    let site = empty_site();
    let mut cache = Cache::start(&behind(&site, &upstream(&site, "/write=behind", "")));
    let long = "ю".repeat(100);
    let keys = ["f:plain", "f:..", "f:../out", "f:a//b/", &format!("f:{long}1"), &format!("f:{long}2")];
    keys.iter().zip(1..).for_each(|(key, flags)| assert_eq!(cache.set(key, flags, "v"), "STORED"));
    cache.forget();
    keys.iter().zip(1..).for_each(|(key, flags)| assert_eq!(cache.get(key), Some(format!("{flags} v")), "{key}"));
    assert_eq!(fs::read_dir(&site.data).unwrap().count(), keys.len() + 1);
    assert_eq!(fs::read_to_string(site.data.join("plain")).unwrap(), "v");
    fs::write(site.data.join("plain"), "another program's").unwrap();
    cache.forget();
    assert_eq!(cache.get("f:plain").as_deref(), Some("0 another program's"));
}

/// Symptom: a lock came back for ever after its end. Cause: the folder did not store the expiry. Cure: it does, and loads it.
#[test]
fn an_expired_key_stays_expired() {
    let (site, mut cache) = site("/write=through/absent=0");
    for command in ["SET f:lock me PX 300", "SET f:long v EX 100000", "SET f:renewed v PX 300", "SET f:renewed v"] {
        assert_eq!(cache.say(command), "+OK");
    }
    until(|| cache.get("f:lock").is_none());
    let mut other = start(&site, "", "");
    assert_eq!(["f:lock", "f:long", "f:renewed"].map(|key| other.get(key).is_some()), [false, true, true]);
}

/// Symptom: a write let everybody read a private file. Cause: the new file had the umask's mode. Cure: it gets the old one's.
#[test]
fn a_write_keeps_the_mode_and_a_new_file_gets_that_of_the_url() {
    let site = empty_site();
    let mut cache = start(&site, "/write=through", "?mode=640");
    fs::write(site.data.join("old"), "").unwrap();
    fs::set_permissions(site.data.join("old"), fs::Permissions::from_mode(0o400)).unwrap();
    for (name, mode) in [("old", 0o400), ("new", 0o640)] {
        assert_eq!(cache.set(&format!("f:{name}"), 1, "v"), "STORED");
        assert_eq!(fs::metadata(site.data.join(name)).unwrap().permissions().mode() & 0o777, mode);
    }
}

/// Symptom: files in subfolders, or with an `@`, could not be read. Cause: all names were escaped. Cure: `layout=tree`.
#[test]
fn a_tree_is_served_and_written_by_its_own_names() {
    let site = empty_site();
    fs::create_dir(site.data.join("sub")).unwrap();
    ["sub/a@b", "sub/.hidden", "../outside"].iter().for_each(|name| fs::write(site.data.join(name), "v").unwrap());
    let mut cache = start(&site, "/write=through", "?layout=tree");
    assert_eq!(cache.get("f:sub/a@b").as_deref(), Some("0 v"));
    for key in ["f:sub/.hidden", "f:../outside", "f:sub/../../outside", "f:sub", "f:sub/", "f:sub/a@b/c"] {
        assert!(cache.get(key).is_none() && cache.set(key, 0, "new").starts_with("SERVER_ERROR"), "{key}");
    }
    assert_eq!(cache.set("f:x/y/z", 0, "deep"), "STORED");
    assert_eq!(fs::read_to_string(site.data.join("x/y/z")).unwrap(), "deep");
    assert_eq!([cache.say("DEL f:x/y/z"), cache.say("DEL f:no/such"), cache.say("SET f:x/y v")], [":1", ":0", "+OK"]);
}

#[test]
fn a_folder_is_not_opened_in_a_layout_that_would_hide_its_files() {
    let (hashed, flat) = (empty_site(), empty_site());
    assert_eq!(start(&hashed, "/write=through", "?layout=hashed").set("f:abc", 0, "v"), "STORED");
    assert!(hashed.data.join("643/abc").is_file());
    assert_eq!(start(&hashed, "", "?layout=hashed").get("f:abc").as_deref(), Some("0 v"));
    assert!(refusal(&format!("--upstream {}", upstream(&hashed, "", ""))).contains("written with layout=hashed"));
    fs::write(flat.data.join("abc"), "v").unwrap();
    assert!(
        refusal(&format!("--upstream {}", upstream(&flat, "/write=through", "?layout=hashed"))).contains("an empty folder")
    );
}

#[test]
fn a_start_removes_old_temporary_files_and_no_others() {
    let site = empty_site();
    let names = [".pbcache-0123456789abcdef", ".pbcache-notes", ".pbcache-fedcba9876543210"];
    for (name, age_s) in names.into_iter().zip([7200, 7200, 0]) {
        fs::File::create(site.data.join(name)).unwrap().set_modified(SystemTime::now() - Duration::from_secs(age_s)).unwrap();
    }
    until(|| {
        drop(start(&site, "/write=through", ""));
        !site.data.join(names[0]).exists()
    });
    assert!(names[1..].iter().all(|name| site.data.join(name).exists()));
}

/// Symptom: saved keys were absent while the folder was not mounted. Cause: it looked empty. Cure: a mark in it.
#[test]
fn a_folder_that_is_replaced_by_an_empty_one_is_away() {
    let (site, cache) = site("/write=through");
    assert_eq!(cache.say("SET f:a v"), "+OK");
    cache.forget();
    fs::rename(&site.data, site.root.join("aside")).unwrap();
    fs::create_dir(&site.data).unwrap();
    ["GET f:a", "SET f:b v"].iter().for_each(|command| assert!(cache.say(command).starts_with("-UPSTREAM"), "{command}"));
    fs::rename(site.root.join("aside"), &site.data).unwrap();
    until(|| cache.say("GET f:a") == "v");
}

/// Symptom: after a join, saved keys were absent. Cause: one path was another folder on each node. Cure: nodes compare a mark in it.
#[test]
fn a_ring_notices_members_with_a_folder_of_their_own() {
    let [shared, filled, empty] = [(); 3].map(|()| empty_site());
    fs::write(filled.data.join("f:old"), "v").unwrap();
    let node = |port, folder: &Path, options: &str| {
        let mut command = command(port, &format!("--upstream f:/write=through=file:///proc/self/cwd/ {options}"));
        command.current_dir(folder);
        command
    };
    let start = |folder: &Path, options: &str| {
        let port = free_port();
        Cache::of(Node::spawn(node(port, folder, options), port))
    };
    let first = start(&shared.data, "--node_id first");
    let join = format!("--join {}", first.server.address());
    let mut refused = Node::launch(&mut node(free_port(), &empty.data, &join), 0);
    assert_ne!(refused.wait(PATIENCE), Some(0));
    let said = std::io::read_to_string(refused.child.stderr.take().unwrap()).unwrap();
    assert!(said.contains("the ring's members write to another; mount their folder there"), "{said}");
    let _others =
        [start(&shared.data, &format!("--node_id same {join}")), start(&filled.data, &format!("--node_id other {join}"))];
    let check = |line: &String| assert!(line.starts_with("the upstreams of other differ from those of first;"), "{line}");
    until(|| first.differing().inspect(check).is_some());
}
