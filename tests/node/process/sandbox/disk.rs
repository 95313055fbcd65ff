//! Nodes that keep their items, in the surroundings of a service: the profile for containers, another user, a small tmpfs.
//!
//! Lives here: those surroundings. Not here: what survives a restart (`warm`, `durable`).

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use support::node::{Node, program};
use support::process::RunToEnd;

use super::namespace::inside;
use super::{allowed_calls, allowing, filtered};
use crate::disk::warm::{Site, fill, found, redis, stop};
use crate::process::output_of;

#[test]
fn under_the_profile_items_are_kept_and_taken_over() {
    for keeping in ["-e memory", "--durability always", "--durability everysec --io epoll"] {
        let site = Site::new();
        let start = |cores| {
            let mut node = site.command(&format!("{keeping} --data_dir data --takeover socket --cores {cores}"));
            filtered(&mut node, allowing(&allowed_calls()));
            Node::spawn(node, site.port)
        };
        let first = start(1);
        fill(&first, 5, 10);
        if keeping.starts_with("--durability") {
            redis(&first, "SAVE, SAVE");
            let mut backup = std::process::Command::new(program());
            backup.args(["backup", "copy", "--data_dir", "data"]).current_dir(&site.folder);
            filtered(&mut backup, allowing(&allowed_calls()));
            let output = backup.run_to_end();
            assert!(output.status.success(), "{output:?}");
        }
        let second = start(2);
        assert_eq!(found(&second, 5, 10).len(), 5, "{keeping}");
        stop(second, libc::SIGTERM);
    }
}

#[test]
#[ignore = "needs root"]
fn a_daemon_of_another_user_gets_its_folder_and_keeps_the_lock() {
    inside("user", |namespace| {
        namespace.raise_loopback();
        let site = Site::new();
        let options = "--cores 1 --user nobody --durability everysec --data_dir data";
        let socket = std::env::temp_dir().join(format!("pbcache-test-{}-user.sock", std::process::id()));
        let takeover = format!("--takeover {}", socket.display());
        let (code, _, errors) = output_of(site.command(&format!("{options} {takeover} --daemon")));
        assert_eq!(code, Some(0), "{errors}");
        let second = output_of(site.command(&format!("{options} --port 11211")));
        let root = output_of(site.command(&takeover));
        stop(site.start(&format!("{options} {takeover}")), libc::SIGTERM);

        assert!(second.0 == Some(2) && second.2.contains("--data_dir"), "{second:?}");
        assert!(root.0 == Some(2) && root.2.contains("another user"), "{root:?}");
        assert_ne!(site.folder.join("data").metadata().unwrap().uid(), 0);
    });
}

#[test]
#[ignore = "needs root"]
fn a_memory_file_that_does_not_fit_is_a_failed_stop_and_an_empty_start() {
    inside("small", |namespace| {
        namespace.raise_loopback();
        let site = Site::new();
        namespace.shrink_shared_memory("1m");
        let mut server = site.start("-e /dev/shm/memory");
        fill(&server, 100, 30_000);
        server.signal(libc::SIGUSR1);
        assert_eq!(server.wait(Duration::from_secs(60)), Some(1));
        assert!(std::fs::metadata("/dev/shm/memory").unwrap().len() < 100, "half a file keeps its space");
        assert!(found(&site.start("-e /dev/shm/memory"), 100, 30_000).is_empty());
    });
}
