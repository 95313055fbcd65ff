//! pbcache with Bloom filters: the same options, the same doors, and `BF.ADD`.
//!
//! ```text
//!   cargo run -p bloom -- --port 11311       then: redis-cli -p 11311 bf.add visitors ada
//! ```
//!
//! Lives here: from options to a node that knows one type more. Not here: what else the program `pbcache` does around a node, such as pid files
//! and supervisors (`src/main.rs`).

use std::process::ExitCode;

use pbcache::node::options::{Options, Refusal};
use pbcache::node::start::{preflight, signals};
use pbcache::node::{Node, StartError};

fn main() -> ExitCode {
    let mut registry = pbcache::types::registry();
    registry.add(Some(bloom::TYPE), bloom::SPECS);

    let options = match Options::parse(std::env::args(), preflight::cpus_count()) {
        Ok(options) => options,
        Err(Refusal::Print(text)) => {
            print!("{text}");
            return ExitCode::SUCCESS;
        }
        Err(Refusal::Wrong(sentence)) => {
            eprintln!("bloom: {sentence}");
            return ExitCode::FAILURE;
        }
    };
    signals::block();
    // The cores hold the registry as long as they run.
    match Node::start_with(options, Box::leak(Box::new(registry))) {
        Ok(node) => {
            println!("{}", node.listening);
            signals::wait();
            node.stop();
            ExitCode::SUCCESS
        }
        Err(StartError(sentence)) => {
            eprintln!("bloom: {sentence}");
            ExitCode::FAILURE
        }
    }
}
