//! A folder as an upstream.

use std::fs;

use super::{Cache, PATIENT};
use crate::folder::Site;

fn site(settings: &str) -> (Site, Cache) {
    let site = Site::new();
    fs::create_dir(&site.data).unwrap();
    let cache = Cache::start(&format!("--upstream f:{PATIENT}{settings}=file://{}/{{rest}}", site.data.display()));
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
    let names = || fs::read_dir(&site.data).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>();
    assert_eq!(cache.set("f:.a/b", 0, "old"), "STORED");
    let path = site.data.join("%2Ea%2Fb");
    let reader = fs::File::open(&path).unwrap();
    assert_eq!(cache.set("f:.a/b", 0, "new"), "STORED");
    assert_eq!([std::io::read_to_string(reader).unwrap(), fs::read_to_string(&path).unwrap()], ["old", "new"]);
    assert!(
        cache.set("f:../out", 0, "v").starts_with("SERVER_ERROR") && cache.set("f:flags", 1, "v").starts_with("SERVER_ERROR")
    );
    assert_eq!(names(), ["%2Ea%2Fb"]);
    cache.client.ask("delete f:.a/b\r\n", "DELETED\r\n");
    assert!(names().is_empty());
}
