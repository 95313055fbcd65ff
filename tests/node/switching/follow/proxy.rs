//! A proxy in front of a server, which delays and cuts the connections that replicate.
//!
//! Lives here: the proxy. Not here: what goes through it.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub struct Proxy {
    pub address: String,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    is_held: AtomicBool,
    is_closed: AtomicBool,
    /// If not 0, a replicating connection ends after this many more bytes.
    cut_after_bytes: AtomicUsize,
    /// Each request for a range of a list waits so long.
    range_delay: Mutex<Duration>,
    clients: Mutex<Vec<TcpStream>>,
}

impl Proxy {
    pub fn start(server: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self { address: listener.local_addr().unwrap().to_string(), shared: Arc::default() };
        let (server, shared) = (server.to_string(), proxy.shared.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !shared.is_closed.load(Relaxed)) {
                if let Ok(server) = TcpStream::connect(&server) {
                    join(client, server, &shared);
                }
            }
        });
        proxy
    }

    /// While held, a replica gets nothing.
    pub fn hold(&self, is_held: bool) {
        self.shared.is_held.store(is_held, Relaxed);
    }

    /// Ends the replica's connection after this many more bytes, most likely within a command.
    pub fn cut_after(&self, bytes: usize) {
        self.shared.cut_after_bytes.store(bytes, Relaxed);
    }

    /// Makes every list as slow to read as a long one that is far away.
    pub fn delay_ranges(&self, delay: Duration) {
        *self.shared.range_delay.lock().unwrap() = delay;
    }

    /// Ends all connections, of whatever kind.
    pub fn cut_all(&self) {
        for client in self.shared.clients.lock().unwrap().drain(..) {
            let _ = client.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Relaxed);
        self.hold(false);
        self.cut_all();
        // Wakes the listener.
        let _ = TcpStream::connect(&self.address);
    }
}

fn join(client: TcpStream, server: TcpStream, shared: &Arc<Shared>) {
    client.set_nodelay(true).unwrap();
    server.set_nodelay(true).unwrap();
    shared.clients.lock().unwrap().push(client.try_clone().unwrap());
    let (shared, has_asked) = (shared.clone(), Arc::new(AtomicBool::new(false)));
    let (is_replica, from, to) = (has_asked.clone(), client.try_clone().unwrap(), server.try_clone().unwrap());
    let delays = shared.clone();
    std::thread::spawn(move || {
        forward(from, to, |bytes| {
            if bytes.windows(6).any(|word| word == b"LRANGE") {
                std::thread::sleep(*delays.range_delay.lock().unwrap());
            }
            has_asked.fetch_or(bytes.windows(5).any(|word| word == b"PSYNC"), Relaxed);
            bytes.len()
        });
    });
    std::thread::spawn(move || {
        forward(server, client, |bytes| if is_replica.load(Relaxed) { shared.admit(bytes.len()) } else { bytes.len() });
    });
}

/// `admit` says how many of the bytes pass. If not all do, the connection ends.
fn forward(mut from: TcpStream, mut to: TcpStream, admit: impl Fn(&[u8]) -> usize) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let admitted = admit(&buffer[..count]);
        if to.write_all(&buffer[..admitted]).is_err() || admitted < count {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}

impl Shared {
    fn admit(&self, count: usize) -> usize {
        while self.is_held.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
        match self.cut_after_bytes.swap(0, Relaxed) {
            0 => count,
            left if left < count => left,
            left => {
                self.cut_after_bytes.store(left - count + 1, Relaxed);
                count
            }
        }
    }
}
