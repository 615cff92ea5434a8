//! Limits on a socket's kernel memory, which counts against a container's memory limit (tcp(7)). The limits take effect
//! only on Linux, and not in simulation. If a sandbox lacks the socket options, the kernel's default limits apply.

use super::{OwnedWriteHalf, TcpStream};

/// Makes the socket accept no more writes while it holds `bytes` unsent bytes. Unlike a fixed send buffer, this does
/// not limit the bytes in flight to a distant peer.
pub fn limit_unsent(socket: &OwnedWriteHalf, bytes: usize) {
    #[cfg(all(target_os = "linux", not(feature = "sim")))]
    set_tcp_option(socket.as_ref(), libc::TCP_NOTSENT_LOWAT, bytes);
    let _ = (socket, bytes);
}

/// Gives the socket a receive buffer that does not grow.
pub fn fix_receive_buffer(socket: &TcpStream, bytes: usize) {
    #[cfg(all(target_os = "linux", not(feature = "sim")))]
    {
        let _ = rustix::net::sockopt::set_socket_recv_buffer_size(socket, bytes);
        // Set the TCP window limit too, because it would otherwise keep the size that it had in the handshake.
        set_tcp_option(socket, libc::TCP_WINDOW_CLAMP, 2 * bytes);
    }
    let _ = (socket, bytes);
}

#[cfg(all(target_os = "linux", not(feature = "sim")))]
#[allow(unsafe_code)]
fn set_tcp_option(socket: &TcpStream, option: libc::c_int, value: usize) {
    use std::os::fd::AsRawFd;
    let value = i32::try_from(value).unwrap_or(i32::MAX);
    // SAFETY: the descriptor is open, and the call reads the four bytes of `value`.
    unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            option,
            (&raw const value).cast(),
            4,
        )
    };
}
