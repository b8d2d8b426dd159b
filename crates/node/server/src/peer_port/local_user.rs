//! Admits callers by their Linux user. That is all that tells a node from a stranger while there is neither a secret nor TLS.

use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, TCP_ESTABLISHED};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_sys::Socket;
use rivermark_dial::LogThrottle;
use rustix::process::geteuid;

use super::LOG_TARGET;

const ROOT: u32 = 0;
/// Makes the kernel look a socket up by its addresses alone.
const NO_COOKIE: [u8; 8] = [0xff; 8];

#[derive(Default)]
pub(super) struct UserCheck {
    refusals: LogThrottle<()>,
}

impl UserCheck {
    /// Whether this process's user or root has opened the connection from `peer` to `local`. The log has the reason if not.
    pub(super) fn admits(&self, local: io::Result<SocketAddr>, peer: SocketAddr) -> bool {
        let reason = match local.and_then(|local| caller(local, peer)) {
            Ok(Some(user)) if user == ROOT || user == geteuid().as_raw() => return true,
            Ok(Some(user)) => format!("it comes from the user with the id {user}"),
            // A caller that has given up is no cause for a warning.
            Ok(None) => return false,
            Err(error) => format!("the kernel does not tell its user: {error}"),
        };
        if let Some(suppressed) = self.refusals.admit((), Instant::now()) {
            tracing::warn!(target: LOG_TARGET, %peer, suppressed,
                "rejected a connection to the RPC port, because {reason}. Without a cluster-secret, the port admits only named \
                 logins, the node's own user and root"
            );
        }
        false
    }
}

/// The user that owns the other end of a connection. `None` if no process on this machine has that end open.
fn caller(local: SocketAddr, peer: SocketAddr) -> io::Result<Option<u32>> {
    let source_address = peer.ip().to_canonical();
    let mut request = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
        family: if source_address.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id: SocketId {
            source_address,
            source_port: peer.port(),
            destination_address: local.ip().to_canonical(),
            destination_port: local.port(),
            interface_id: 0,
            cookie: NO_COOKIE,
        },
    }));
    request.header.flags = NLM_F_REQUEST;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    let socket = Socket::new(libc::NETLINK_SOCK_DIAG)?;
    // A connected socket takes no messages from other processes.
    socket.connect(&netlink_sys::SocketAddr::new(0, 0))?;
    // The kernel answers before this call returns, so the next one does not block.
    socket.send(&bytes, 0)?;
    let (bytes, _) = socket.recv_from_full()?;
    match NetlinkMessage::deserialize(&bytes).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => {
            // The kernel reports a closed socket as root's, so a stranger could send a request and close at once.
            let is_open = found.header.state == TCP_ESTABLISHED && found.header.inode != 0;
            Ok(is_open.then_some(found.header.uid))
        }
        NetlinkPayload::Error(error) => Err(error.to_io()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_has_its_callers_user_only_while_the_caller_keeps_it_open() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let local = listener.local_addr().expect("bound");
        let calling = TcpStream::connect(local).expect("it listens");
        let (_accepted, peer) = listener.accept().expect("a connection");
        assert_eq!(caller(local, peer).expect("an answer"), Some(geteuid().as_raw()));
        assert!(UserCheck::default().admits(Ok(local), peer));
        drop(calling);
        assert_eq!(caller(local, peer).expect("an answer"), None);
        assert!(!UserCheck::default().admits(Ok(local), peer));
        let elsewhere = "192.0.2.1:4000".parse().expect("valid");
        assert!(!UserCheck::default().admits(Ok(local), elsewhere));
    }
}
