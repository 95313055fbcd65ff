//! The Debian package, the files of a release, and the crate's package.
//!
//! Lives here: their contents, and a node from the unpacked Debian package. Not here: `cargo install` (`tests/scripts/install`).

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use support::node::{self, Node};
use support::ports::free_port;
use support::process::RunToEnd;
use support::skip;

const SOURCE: &str = env!("CARGO_MANIFEST_DIR");

#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.run_to_end();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// A new folder with the two programs; `None` where no package can be made of them.
fn programs(name: &str) -> Option<PathBuf> {
    if Command::new("dpkg-shlibdeps").arg("--version").output().is_err() {
        skip::because("dpkg-dev is not installed");
        return None;
    }
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name} {}", std::process::id()));
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    symlink(node::program(), folder.join("pbcache")).unwrap();
    // Cargo builds only this package's programs for a test.
    symlink("/bin/true", folder.join("pbtune")).unwrap();
    Some(folder)
}

/// Symptom: 12 links of the packaged manual led nowhere. Cause: only `docs/` was packed. Cure: the targets of links are packed too.
fn assert_that_links_lead_somewhere(manual: &Path) {
    let pages = run(Command::new("find").args([".", "-name", "*.md"]).current_dir(manual));
    assert!(pages.contains("SPEC.md"), "{pages}");
    for page in pages.lines().map(|page| manual.join(page)) {
        let text = fs::read_to_string(&page).unwrap();
        let prose = text.split("```").step_by(2).flat_map(str::lines).flat_map(|line| line.split('`').step_by(2));
        let links = prose.flat_map(|text| text.split("](").skip(1)).filter_map(|rest| rest.split([')', '#']).next());
        for link in links.filter(|link| !link.contains(':')) {
            assert!(page.with_file_name(link).exists(), "{}: {link} is not packed", page.display());
        }
    }
}

#[test]
#[ignore = "needs dpkg-dev"]
fn the_debian_package_starts_a_node_by_the_line_of_its_unit() {
    let Some(folder) = programs("debian") else { return };
    let mut script = Command::new(Path::new(SOURCE).join("packaging/deb"));
    let package =
        run(script.args(["--programs", ".", "--output", "."]).env("DPKG_DEB_COMPRESSOR_TYPE", "none").current_dir(&folder));
    run(Command::new("dpkg-deb").args(["--raw-extract", package.trim(), "tree"]).current_dir(&folder));

    let root = folder.join("tree");
    let read = |path: &str| String::from_utf8_lossy(&fs::read(root.join(path)).expect(path)).into_owned();
    for (path, part) in [
        ("DEBIAN/control", concat!("\nVersion: ", env!("CARGO_PKG_VERSION"), "\n")),
        ("DEBIAN/control", "\nDepends: libc6"),
        ("DEBIAN/conffiles", "/etc/pbcache/pbcache.conf"),
        ("DEBIAN/md5sums", "usr/share/man/man1/pbcache.1.gz"),
        ("usr/bin/pbtune", "ELF"),
        ("usr/lib/sysusers.d/pbcache.conf", "\nu pbcache "),
        ("usr/share/bash-completion/completions/pbcache", "complete -F"),
        ("usr/share/zsh/vendor-completions/_pbcache", "#compdef pbcache"),
        ("usr/share/fish/vendor_completions.d/pbcache.fish", "complete -c pbcache"),
        ("usr/share/doc/pbcache/docs/options.md", "--config"),
    ] {
        assert!(read(path).contains(part), "{path} lacks {part}");
    }
    assert_that_links_lead_somewhere(&root.join("usr/share/doc/pbcache"));

    let (unit, port) = (read("lib/systemd/system/pbcache.service"), free_port());
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart")).unwrap().replacen('=', " ", 1).replace(" /", " ./");
    let mut node = Command::new("sh");
    node.args(["-c", &format!("exec {line}")]).env("PBCACHE_OPTIONS", format!("--port {port} --admin_port 0 --cores 1"));
    node.current_dir(&root).stdout(Stdio::piped()).stderr(Stdio::piped());
    let server = Node::spawn(node, port);
    server.connect().ask("set k 0 0 1\r\nv\r\nget k\r\n", "STORED\r\nVALUE k 0 1\r\nv\r\nEND\r\n");
    assert!(server.connect().stat("settings", "inter").starts_with("127.0.0.1"), "the configuration file is read");
    fs::remove_dir_all(folder).unwrap();
}

#[test]
#[ignore = "needs dpkg-dev"]
fn a_release_has_an_archive_that_runs_and_a_checksum_for_each_file() {
    let Some(folder) = programs("release") else { return };
    let mut script = Command::new(Path::new(SOURCE).join("packaging/release"));
    script.args(["--programs", ".", "--output", "files"]).current_dir(&folder);
    // Quick compression: the test's program is large.
    let paths = run(script.env("DPKG_DEB_COMPRESSOR_TYPE", "none").env("GZIP", "-1"));
    let checked = run(Command::new("sha256sum").args(["--check", "--strict", "SHA256SUMS"]).current_dir(folder.join("files")));
    let has_helm = Command::new("helm").arg("version").output().is_ok();
    let name = format!("pbcache-{}-{}-unknown-linux-gnu", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    assert!(checked.contains(&format!("{name}.tar.gz: OK")) && checked.contains(".deb: OK"), "{checked}");
    assert_eq!(checked.contains(".tgz: OK"), has_helm, "{checked}");
    assert_eq!(paths.lines().count(), checked.lines().count() + 1, "{paths}");

    run(Command::new("tar").args(["--extract", "--file", &format!("files/{name}.tar.gz")]).current_dir(&folder));
    let root = folder.join(name);
    assert!(run(Command::new(root.join("bin/pbcache")).arg("--version")).contains(env!("CARGO_PKG_VERSION")));
    for file in ["bin/pbtune", "LICENSE", "man/pbcache.1", "completions/_pbcache", "packaging/pbcache.service"] {
        assert!(root.join(file).metadata().expect(file).len() > 0, "{file}");
    }
    assert!(root.join("packaging/pbcache.sysusers").exists(), "the unit needs its user");
    assert_that_links_lead_somewhere(&root);
    fs::remove_dir_all(folder).unwrap();
}

/// Symptom: no application reached a unix socket in /run/pbcache, and the unit had no reload. Cause: for a dynamic user, systemd keeps that
/// folder below /run/private. Cure: a fixed user, which the package creates even while a node with the dynamic one runs.
#[test]
fn the_unit_has_a_fixed_user_and_a_reload() {
    let read = |name: &str| fs::read_to_string(Path::new(SOURCE).join("packaging").join(name)).unwrap();
    let unit = read("pbcache.service");
    for line in ["User=pbcache", "Group=pbcache", "StateDirectoryMode=0700", "ExecReload=/bin/kill -HUP $MAINPID"] {
        assert!(unit.lines().any(|known| known == line), "{line}");
    }
    assert!(!unit.contains("\nDynamicUser="));
    assert!(read("debian/postinst").contains("\nSYSTEMD_NSS_DYNAMIC_BYPASS=1 systemd-sysusers "));
}

#[test]
fn files_that_moved_to_packaging_are_still_found_in_tuning() {
    for name in ["Containerfile", "seccomp.json", "pbcache.service"] {
        let read = |folder: &str| fs::read(Path::new(SOURCE).join(folder).join(name)).unwrap();
        assert!(read("tuning") == read("packaging"), "run `cp packaging/{name} tuning/`");
    }
}

#[test]
#[ignore = "runs cargo"]
fn the_crate_holds_the_sources_the_files_they_include_and_the_manual() {
    let list = run(Command::new(env!("CARGO")).args(["package", "--list", "--allow-dirty", "--offline"]).current_dir(SOURCE));
    let resolve = |path: &Path| Path::new(SOURCE).join(path).canonicalize().ok();
    let packed: Vec<_> = list.lines().filter_map(|file| resolve(Path::new(file))).collect();
    let mut needed: Vec<_> = ["src/main.rs", "Cargo.lock", "LICENSE"].map(|file| resolve(Path::new(file)).unwrap()).into();
    for file in packed.iter().filter(|file| file.extension().is_some_and(|extension| extension == "rs")) {
        let text = fs::read_to_string(file).unwrap();
        let uses =
            ["include_str!(\"", "include_bytes!(\"", "#[path = \""].into_iter().flat_map(|mark| text.split(mark).skip(1));
        needed.extend(uses.map(|rest| resolve(&file.with_file_name(rest.split('"').next().unwrap())).unwrap()));
    }
    assert!(needed.iter().any(|file| file.ends_with("openapi.json")), "included files are found");
    assert_eq!(needed.iter().find(|file| !packed.contains(file)), None, "add the file to `include` in Cargo.toml");
    for file in list.lines().filter(|file| file.contains('/') && !file.starts_with("src/") && !file.starts_with("docs/")) {
        assert!(needed.contains(&resolve(Path::new(file)).unwrap()), "{file} is not needed");
    }
}
