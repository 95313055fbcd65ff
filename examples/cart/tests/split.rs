//! The example as its users run it.
#![allow(clippy::disallowed_methods)] // a test may start a program

use support::process::RunToEnd;

#[test]
fn the_merged_cart_has_the_articles_of_both_sides() {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_cart")).run_to_end();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let expected =
        "before: bread 1\neast: bread 1, milk 2\nwest: bread 3, tea 1\nmerged: bread 3, milk 2, tea 1\nconflicts left: 0\n";
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}
