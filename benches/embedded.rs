//! The cost of an embedding program's get to the core, and the time that the program waits.
//!
//! Unit: nanoseconds a get; the core's CPU time includes its spins, sleeps and wake-ups. Workload: one thread with 1, 16 or 256 gets in flight,
//! `GETS` (3,000,000) hits of `KEYS` (100,000) values of 100 bytes on a lone node of one core. The thread calls `wait` for each answer, or
//! polls, as a runtime does that has other work.
//!
//! Would change our mind: more than 300 ns of the core at 16 in flight.
#![allow(clippy::disallowed_methods)] // a bench looks at the clock

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use pbcache::{Item, Node, Pending, Ttl};
use support::bare::{cpu_ns, on_core, setting};

fn main() {
    let (gets_count, keys_count) = (setting("GETS", 3_000_000, 2_000), setting("KEYS", 100_000, 100));
    let node = Node::builder().memory_mb(256).start().expect("a node");
    let (cache, keys) = (node.client(), (0..keys_count).map(|key| format!("user:{key}")).collect::<Vec<_>>());
    keys.iter().for_each(|key| _ = cache.set(key, [7; 100], Ttl::FOREVER).wait().expect("room"));
    println!("{:<28} {:>8} {:>8} {:>8}", "ns a get", "core", "caller", "wall");
    for (in_flight, polls) in [(1, false), (16, false), (16, true), (256, false)] {
        let count = if in_flight == 1 { gets_count / 20 } else { gets_count };
        let (core_before, own_before, start) = (on_core(&cache, cpu_ns), cpu_ns(), Instant::now());
        let (mut open, mut bytes) = (VecDeque::new(), 0);
        for number in 0..count {
            open.push_back(cache.get(&keys[(number.wrapping_mul(2_654_435_761) % keys_count) as usize]));
            if open.len() == in_flight {
                bytes += open.pop_front().map_or(0, |get| length(get, polls));
            }
        }
        bytes += open.into_iter().map(|get| length(get, polls)).sum::<usize>();
        let (wall_ns, own_ns) = (start.elapsed().as_nanos() as u64, cpu_ns() - own_before);
        let [core, own, wall] = [on_core(&cache, cpu_ns) - core_before, own_ns, wall_ns].map(|ns| ns / count);
        let name = format!("{in_flight} in flight, {}", if polls { "polling" } else { "waiting" });
        println!("{name:<28} {core:>8} {own:>8} {wall:>8}   {bytes} bytes");
    }
}

fn length(mut get: Pending<Option<Item>>, polls: bool) -> usize {
    let item = loop {
        if !polls {
            break get.wait();
        }
        match Pin::new(&mut get).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(item) => break item,
            Poll::Pending => std::thread::yield_now(),
        }
    };
    item.expect("an answer").expect("a hit").value.len()
}
