//! Finds out whether the other end of a loopback connection belongs to the user of this process.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::system;

/// The owner of the client's socket. The system is asked only when a request needs the answer.
pub(super) struct SocketOwner {
    client: SocketAddr,
    server: SocketAddr,
    accepted: Instant,
    is_own_user: OnceCell<bool>,
}

impl SocketOwner {
    /// The owner at the other end of a new connection. Fails if that has ended already.
    pub(super) fn of(stream: &TcpStream) -> io::Result<Self> {
        Ok(SocketOwner {
            client: stream.peer_addr()?,
            server: stream.local_addr()?,
            accepted: Instant::now(),
            is_own_user: OnceCell::new(),
        })
    }

    /// Whether a process of this user holds the socket. Root is a user like any other: it can read
    /// the token, and a relay that runs as root would pass its rights on to everyone.
    pub(super) async fn is_own_user(&self) -> io::Result<bool> {
        let ask = || system::is_own_user(self.client, self.server, self.accepted);
        self.is_own_user.get_or_try_init(ask).await.copied()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// The client's end of a connection, the server's end, and what the server asks.
    async fn connect(listener: &TcpListener, to: IpAddr) -> (TcpStream, TcpStream, SocketOwner) {
        let client = TcpStream::connect((to, listener.local_addr().unwrap().port())).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        let owner = SocketOwner::of(&server).unwrap();
        (client, server, owner)
    }

    #[tokio::test]
    async fn a_socket_of_this_process_is_found_in_every_address_family() {
        let v4 = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut cases = vec![(&v4, Ipv4Addr::LOCALHOST.into())];
        let v6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await;
        if let Ok(v6) = &v6 {
            cases.push((v6, Ipv6Addr::LOCALHOST.into()));
            // Java reaches an address of IPv4 in this way.
            cases.push((&v4, Ipv4Addr::LOCALHOST.to_ipv6_mapped().into()));
        }
        for (listener, address) in cases {
            let (_client, _server, owner) = connect(listener, address).await;
            assert!(owner.is_own_user().await.unwrap(), "{address}");
        }
    }

    #[tokio::test]
    async fn a_socket_has_an_owner_until_it_is_closed() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (mut client, mut server, owner) = connect(&listener, Ipv4Addr::LOCALHOST.into()).await;
        client.shutdown().await.unwrap();
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
        assert!(owner.is_own_user().await.unwrap());

        // Linux reports root as the user of a closed socket, and this process has the other end.
        let (client, mut server, owner) = connect(&listener, Ipv4Addr::LOCALHOST.into()).await;
        drop(client);
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
        assert!(!owner.is_own_user().await.unwrap());
    }

    #[tokio::test]
    async fn a_listener_on_the_port_of_a_vanished_client_is_not_its_owner() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let client = listener.local_addr().unwrap();
        let server = (Ipv4Addr::LOCALHOST, 1).into();
        assert!(!system::is_own_user(client, server, Instant::now()).await.unwrap());
    }
}
