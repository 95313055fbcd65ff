//! The cost of a hit in a near cache.
//!
//! Unit: nanoseconds per `get(key).wait()` with the drop of its `Arc`, on one thread. Workload: `KEYS` (1000) objects of 100 bytes on a
//! lone node in this process, read in a scattered order, `READS` (20 million) times. A member and a front node run the same code for a hit.
//!
//! Would change our mind: more than 100 ns while the objects fit the processor's cache.
#![allow(clippy::disallowed_methods)] // a bench reads the clock

use std::time::Instant;

use pbcache::{Node, Ttl};
use support::bare::setting;

fn main() {
    let (keys_count, reads_count) = (setting("KEYS", 1000, 100) as usize, setting("READS", 20_000_000, 10_000) as usize);
    let node = Node::builder().memory_mb(256).start().expect("a node");
    let (cache, near) = (node.client(), node.client().near::<String>("user:").memory_mb(1024).build());
    let keys: Vec<String> = (0..keys_count).map(|number| format!("user:{number}")).collect();
    keys.iter().for_each(|key| _ = cache.typed().set(key, &"x".repeat(100), Ttl::FOREVER).wait().expect("a write"));
    let read = |key: &String| near.get(key).wait().expect("a read").map_or(0, |object| object.len());
    let began = Instant::now();
    let mut bytes: usize = keys.iter().map(read).sum();
    let (miss_ns, began) = (began.elapsed().as_nanos() / keys_count as u128, Instant::now());
    bytes += (0..reads_count).map(|number| read(&keys[number * 7919 % keys_count])).sum::<usize>();
    let hit_ns = began.elapsed().as_nanos() as f64 / reads_count as f64;
    println!("hit {hit_ns:.1} ns, miss {miss_ns} ns; {bytes} bytes read; {:?}", near.figures());
}
