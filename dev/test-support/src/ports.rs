//! Addresses for the members and servers that a test starts.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// These ports are below the ephemeral range, so that no outgoing connection takes one while its server is down.
const PORTS: Range<u16> = 10_000..30_000;
const BLOCK: u16 = 100;

/// A loopback address that no other call returns while this process runs, not even in another process.
pub fn free_address() -> String {
    static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);
    // The clusters of the running tests together exceed the usual soft limits.
    crate::machine::raise_open_files();
    let mut reserved = RESERVED.lock().expect("no holder panics");
    loop {
        let mut addresses = reserved.by_ref().map(|port| format!("127.0.0.1:{port}"));
        if let Some(address) = addresses.find(|address| TcpListener::bind(address).is_ok()) {
            return address;
        }
        *reserved = reserve_block();
    }
}

/// A block of TCP ports belongs to the process that has bound its first UDP port.
fn reserve_block() -> Range<u16> {
    let bind = |first| Some((first, UdpSocket::bind(("127.0.0.1", first)).ok()?));
    let block = PORTS.step_by(BLOCK.into()).find_map(bind);
    let (first, socket) = block.expect("other tests have reserved all ports");
    std::mem::forget(socket);
    first..first + BLOCK
}
