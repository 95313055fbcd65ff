//! Distance between nodes without root: a port that passes TCP on to another, each piece late by a fixed delay.
//!
//! A node advertises its relay, so other nodes come through it, and clients use the node's own port.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use socket2::SockRef;

/// Stops accepting when dropped. A connection's threads end with the connection.
pub struct Relay {
    pub address: SocketAddr,
    listener: TcpListener,
}

struct Piece {
    due: Instant,
    bytes: Vec<u8>,
}

impl Relay {
    pub fn start(target: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let relay = Self { address: listener.local_addr()?, listener: listener.try_clone()? };
        thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                // The target may not listen yet. The caller then sees its connection closed, and tries again.
                let _ = TcpStream::connect(target).and_then(|far| {
                    pass(near.try_clone()?, far.try_clone()?, round_trip / 2)?;
                    pass(far, near, round_trip / 2)
                });
            }
        });
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = SockRef::from(&self.listener).shutdown(Shutdown::Both);
    }
}

/// One thread reads and another writes, so that the delays of successive pieces overlap, as on a wire.
fn pass(mut source: TcpStream, mut target: TcpStream, delay: Duration) -> io::Result<()> {
    target.set_nodelay(true)?;
    let (sender, pieces) = sync_channel(PIECES_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; PIECE_BYTES_MAX];
        while let Ok(length @ 1..) = source.read(&mut buffer) {
            if sender.send(Piece { due: Instant::now() + delay, bytes: buffer[..length].to_vec() }).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        crate::interrupt::wake_on_time();
        let _ = pieces.iter().try_for_each(|piece| {
            thread::sleep(piece.due.saturating_duration_since(Instant::now()));
            target.write_all(&piece.bytes)
        });
        let _ = target.shutdown(Shutdown::Write);
    });
    Ok(())
}

const PIECES_MAX: usize = 1024;
const PIECE_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_echo_takes_a_round_trip() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let round_trip = Duration::from_millis(20);
        let relay = Relay::start(listener.local_addr().unwrap(), round_trip).unwrap();
        let mut near = TcpStream::connect(relay.address).unwrap();
        let far = listener.accept().unwrap().0;
        let start = Instant::now();
        near.write_all(b"ping").unwrap();
        near.shutdown(Shutdown::Write).unwrap();
        io::copy(&mut &far, &mut &far).unwrap();
        drop(far);
        assert_eq!(io::read_to_string(near).unwrap(), "ping");
        assert!(start.elapsed() >= round_trip);
    }
}
