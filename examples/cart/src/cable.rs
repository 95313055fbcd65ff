//! A network cable that can be pulled: other nodes reach a node only through its cable.
//!
//! Lives here: relaying TCP and UDP on loopback. Not here: anything about pbcache.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

/// Relays what arrives at its address, for as long as the process lives.
pub struct Cable {
    /// The address that the node advertises.
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// `None` while the cable is pulled.
    node: Option<SocketAddr>,
    streams: Vec<TcpStream>,
}

impl Cable {
    /// A cable that is not plugged in yet.
    pub fn new() -> io::Result<Self> {
        let (listener, datagrams) = loop {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            match UdpSocket::bind(listener.local_addr()?) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                datagrams => break (listener, datagrams?),
            }
        };
        let cable = Self { address: listener.local_addr()?, state: Arc::default() };
        let (state, same) = (cable.state.clone(), cable.state.clone());
        thread::spawn(move || listener.incoming().flatten().for_each(|stream| _ = relay(stream, &state)));
        thread::spawn(move || {
            let mut bytes = [0; 2048];
            while let Ok(count) = datagrams.recv(&mut bytes) {
                let node = same.lock().unwrap_or_else(PoisonError::into_inner).node;
                node.map(|node| datagrams.send_to(&bytes[..count], node));
            }
        });
        Ok(cable)
    }

    /// Connects the cable to the node that listens at this address.
    pub fn plug(&self, node: SocketAddr) {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).node = Some(node);
    }

    /// Ends all connections, and closes new ones at once.
    pub fn pull(&self) {
        let State { streams, .. } = std::mem::take(&mut *self.state.lock().unwrap_or_else(PoisonError::into_inner));
        streams.iter().for_each(|stream| _ = stream.shutdown(Shutdown::Both));
    }
}

fn relay(caller: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
    let node = TcpStream::connect(state.node.ok_or(io::ErrorKind::NotConnected)?)?;
    for (mut source, mut target) in [(caller.try_clone()?, node.try_clone()?), (node.try_clone()?, caller.try_clone()?)] {
        target.set_nodelay(true)?;
        thread::spawn(move || {
            _ = io::copy(&mut source, &mut target);
            _ = target.shutdown(Shutdown::Write);
        });
    }
    state.streams.extend([caller, node]);
    Ok(())
}
