//! A shopping cart that is written on both sides of a network split, and merged afterwards.
//!
//! ```text
//!   before          bread 1
//!   split     east  bread 1, milk 2        west  bread 3, tea 1        the later write wins, and the other one is kept
//!   merged          bread 3, milk 2, tea 1
//! ```
//!
//! The program starts a ring of two nodes, and pulls the cables between them. A cart is a hash from articles to amounts. The merge
//! takes the greatest amount of each article, so nothing that a customer has added is lost; a removed article may come back.
#![allow(clippy::disallowed_methods)] // a program may sleep and connect

mod cable;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use pbcache::{Client, Error, Node, Resolution, SiblingValue};

use self::cable::Cable;

type Cart = BTreeMap<Vec<u8>, Vec<u8>>;
type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// Merges the versions of a cart, if it has several. Any number of processes may do this at once.
fn merge(cache: &Client, key: &[u8]) -> Result<(), Error> {
    while let Some(conflict) = cache.conflict(key).wait()? {
        let mut merged = Cart::new();
        for sibling in conflict.losers.iter().chain([&conflict.winner]) {
            // A cart that one side has deleted adds nothing.
            let SiblingValue::Hash(cart) = &sibling.value else { continue };
            for (article, amount) in cart {
                if merged.get(article).is_none_or(|before| number(before) < number(amount)) {
                    merged.insert(article.clone(), amount.clone());
                }
            }
        }
        let resolution = Resolution::Merge { value: SiblingValue::Hash(merged), expires: conflict.winner.expires };
        match cache.resolve(&conflict, resolution).wait() {
            // The customer or another process was faster: read the versions again.
            Err(Error::Changed) => {}
            result => return result,
        }
    }
    Ok(())
}

fn main() -> Outcome<()> {
    let cables = [Cable::new()?, Cable::new()?];
    let nodes = [start(&cables[0], &cables)?, start(&cables[1], &cables)?];
    let [east, west] = [0, 1].map(|index| nodes[index].client());
    nodes.iter().try_for_each(|node| node.ready().wait())?;
    until(|| east.record(CART).set("bread", "1").wait().ok())?;
    show("before", &west)?;

    cables.iter().for_each(Cable::pull);
    for (side, article, amount) in [(&east, "milk", "2"), (&west, "bread", "3"), (&west, "tea", "1")] {
        // A write may fail until its node has given up the other one.
        until(|| side.record(CART).set(article, amount).wait().ok())?;
    }
    show("east", &east)?;
    show("west", &west)?;

    for (cable, node) in cables.iter().zip(&nodes) {
        cable.plug(node.address().ok_or("the node does not listen")?);
    }
    let keys = until(|| east.conflicts("cart:").wait().ok().filter(|keys| !keys.is_empty()))?;
    keys.iter().try_for_each(|key| merge(&east, key))?;
    show("merged", &west)?;
    println!("conflicts left: {}", west.conflicts("cart:").wait()?.len());
    Ok(nodes.into_iter().try_for_each(Node::stop)?)
}

/// Starts a node of the ring behind its cable.
fn start(own: &Cable, all: &[Cable]) -> Outcome<Node> {
    let builder = Node::builder().cores(1).listen("127.0.0.1:0").redundancy(2).option("conflicts", "keep");
    let builder = all.iter().fold(builder, |builder, cable| builder.option("ringnode", cable.address));
    let node = builder.option("advertise", own.address).start()?;
    own.plug(node.address().ok_or("the node does not listen")?);
    Ok(node)
}

fn show(title: &str, cache: &Client) -> Outcome<()> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let cart = until(|| cache.record(CART).load().wait().ok())?;
    let lines: Vec<String> = cart.iter().map(|(article, amount)| format!("{} {}", text(article), text(amount))).collect();
    println!("{title}: {}", lines.join(", "));
    Ok(())
}

fn number(amount: &[u8]) -> u64 {
    str::from_utf8(amount).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Tries something until it works.
fn until<T>(mut attempt: impl FnMut() -> Option<T>) -> Outcome<T> {
    let end = Instant::now() + Duration::from_secs(60);
    while Instant::now() < end {
        match attempt() {
            Some(result) => return Ok(result),
            None => std::thread::sleep(Duration::from_millis(20)),
        }
    }
    Err("the ring has not come this far in a minute".into())
}

const CART: &str = "cart:ada";
