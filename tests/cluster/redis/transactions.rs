//! Transactions in a ring that have commands about the connection.
//!
//! Lives here: the rings. Not here: the stories (`support::stories`).

use support::ring::Ring;
use support::stories::{postponed, quiet};

#[test]
fn commands_about_the_connection_take_effect_with_their_transaction() {
    for copies in ["1", "2"] {
        let ring = Ring::start(2, &["--cores", "2", "--redundancy", copies]);
        (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
        quiet::tell(&ring.id(0));
        postponed::tell(&ring.id(0));
    }
}
