//! Paths whose MTU is too small for QUIC.

use std::net::SocketAddr;
use std::sync::Arc;

use paxos_net::internal::{Sockets, Udp};
use tokio::net::UdpSocket;

use crate::support::one_node;

/// A way to a node for probes of up to `bytes_max`.
async fn path_to(node: SocketAddr, bytes_max: usize) -> SocketAddr {
    let front = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let address = front.local_addr().unwrap();
    tokio::spawn(async move {
        let mut packet = [0; 1500];
        loop {
            let (bytes, sender) = front.recv_from(&mut packet).await.unwrap();
            if bytes > bytes_max {
                continue;
            }
            let (front, back) = (front.clone(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
            back.send_to(&packet[..bytes], node).await.unwrap();
            tokio::spawn(async move {
                let answer = back.recv(&mut packet).await.unwrap();
                front.send_to(&packet[..answer], sender).await.unwrap();
            });
        }
    });
    address
}

#[tokio::test]
async fn probes_find_a_path_that_lacks_one_byte() {
    let (_world, _, endpoint) = one_node();
    let node = endpoint.local_addr().unwrap();
    assert!(Udp.carries_quic(path_to(node, 1200).await).await);
    assert!(!Udp.carries_quic(path_to(node, 1199).await).await);
}

#[tokio::test]
async fn the_answer_to_a_probe_is_smaller_than_the_probe() {
    let (_world, _, endpoint) = one_node();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let probe = [&b"\x40mtuprobe"[..], &[0; 55]].concat();
    socket.send_to(&probe, endpoint.local_addr().unwrap()).await.unwrap();
    assert!(socket.recv(&mut [0; 1500]).await.unwrap() < probe.len());
}
