//! Trials of `loadgen setups`: every row gets its figures, and a server that fails costs only its own rows.
//!
//! The node is the one that the workspace's build has put beside loadgen.

use std::path::Path;
use std::process::Command;

struct Trial {
    code: Option<i32>,
    page: String,
    log: String,
}

impl Trial {
    fn run(arguments: &[&str]) -> Self {
        let scratch = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("setups-{:016x}", fastrand::u64(..)));
        std::fs::create_dir_all(&scratch).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
        command.args("setups --shrink 100 --rounds 1 --duration 0.02 --warm_up 0.01 --scratch".split(' ')).arg(&scratch);
        let output = command.args(arguments).output().unwrap();
        std::fs::remove_dir(&scratch).expect("the servers' files are removed");
        let [page, log] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Self { code: output.status.code(), page, log }
    }

    fn rows(&self) -> Vec<&str> {
        self.page.lines().filter(|line| line.starts_with("| `")).collect()
    }
}

#[test]
#[ignore = "needs memcached and Valkey"]
fn every_row_gets_its_figures() {
    let valkey = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("servers/valkey-server/bin/valkey-server");
    let trial = Trial::run(&["--valkey", valkey.to_str().unwrap()]);
    assert_eq!((trial.code, trial.rows().len()), (Some(0), 23), "{}", trial.log);
    assert!(!trial.page.contains("invalid"), "{}", trial.page);
    assert!(trial.rows().iter().all(|row| row.contains("look-aside") == row.ends_with("% |")), "{}", trial.page);
}

#[test]
fn a_peer_that_fails_costs_only_its_own_row() {
    let trial = Trial::run(&["store", "cluster", "--load", "MULTI", "--valkey", "false"]);
    let are_invalid: Vec<bool> = trial.rows().iter().map(|row| row.contains("invalid")).collect();
    assert_eq!((trial.code, &are_invalid[..]), (Some(4), &[true, false, false][..]), "{}", trial.log);
    assert!(trial.page.contains("**Invalid:** `store`") && trial.page.contains("ended at once"), "{}", trial.page);
}

#[test]
fn a_missing_program_is_named_before_the_first_row() {
    for option in ["--pbcache", "--memcached", "--valkey"] {
        let trial = Trial::run(&["--pbcache", "true", "--memcached", "true", "--valkey", "true", option, "/no/such/program"]);
        assert_eq!((trial.code, &*trial.page, trial.log.lines().count()), (Some(2), "", 1), "{}", trial.log);
        assert!(trial.log.contains("/no/such/program") && trial.log.contains(option), "{}", trial.log);
    }
}
