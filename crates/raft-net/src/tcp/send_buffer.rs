//! Enlarges the send buffer of a connection that carries a snapshot.
//!
//! TCP keeps data in the send buffer until the peer acknowledges it, so a connection moves at most
//! one buffer per round trip. Linux grows the buffer automatically, but by default only to 4 MiB.
//! With a round trip of 150 ms, that allows about 20 MB/s, however fast the link is.
//!
//! An application can ask for a larger buffer, but asking has a risk. Linux turns off the automatic
//! growth and silently caps the size at twice `net.core.wmem_max`, which is only 208 KiB on many
//! systems. So we try the size on a spare socket first, and use it only if we get more than the
//! automatic growth would reach.

use std::io;

use socket2::SockRef;
use tokio::net::TcpSocket;

use super::security::Socket;

/// The size that we ask for. Linux doubles it, which makes room for a full window of chunks.
const REQUESTED_BYTES: usize = 8 << 20;

/// How much data may wait in the buffer without having been sent. The rest of the buffer is only
/// for data in flight. A completed write therefore still shows progress on a slow link, and the
/// idle timeout doesn't start while a whole chunk is waiting in the buffer.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Enlarges the buffer if the system allows it. After an error, the connection still works.
pub(super) fn enlarge(stream: &Socket) -> io::Result<()> {
    let spare = TcpSocket::new_v4()?;
    let spare = SockRef::from(&spare);
    spare.set_send_buffer_size(REQUESTED_BYTES)?;
    let tcp_wmem = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_wmem")?;
    if !exceeds_automatic_size(spare.send_buffer_size()?, &tcp_wmem) {
        return Ok(());
    }
    #[cfg(feature = "tls")]
    let stream = stream.tcp();
    let socket = SockRef::from(stream);
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.set_send_buffer_size(REQUESTED_BYTES)
}

/// `tcp_wmem` holds the smallest, the initial, and the largest automatic size.
fn exceeds_automatic_size(granted_bytes: usize, tcp_wmem: &str) -> bool {
    let largest = tcp_wmem.split_whitespace().nth(2).and_then(|text| text.parse::<usize>().ok());
    largest.is_some_and(|largest| granted_bytes > largest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_size_is_used_only_if_it_is_known_to_be_larger() {
        assert!(exceeds_automatic_size(8 << 20, "4096\t16384\t4194304\n"));
        assert!(!exceeds_automatic_size(416 << 10, "4096\t16384\t4194304\n"));
        assert!(!exceeds_automatic_size(8 << 20, "4096\t16384\t33554432\n"));
        assert!(!exceeds_automatic_size(8 << 20, ""));
    }
}
