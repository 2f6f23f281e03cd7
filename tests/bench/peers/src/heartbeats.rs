//! The practical limit of an idle node: processes that only exchange heartbeats over QUIC.
//!
//! As in the project, each process dials the others from its one socket. The first one sends its
//! heartbeats by a timer, and the others send theirs when one of the first arrives.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, Endpoint};
use tokio::sync::Notify;

use crate::quic;

const INTERVAL: Duration = Duration::from_millis(50);

/// Each has about the size of a real heartbeat.
const OF_LEADER: Bytes = Bytes::from_static(&[1; 40]);
const OF_FOLLOWER: Bytes = Bytes::from_static(&[0; 40]);

#[derive(clap::Args)]
pub struct Node {
    /// The first process creates the certificate there, before it prints a line
    folder: PathBuf,
    /// The place of this process among the addresses
    index: usize,
    addresses: Vec<SocketAddr>,
}

impl Node {
    pub async fn run(&self) -> anyhow::Result<()> {
        let leads = self.index == 0;
        if leads {
            quic::create_certificate(&self.folder)?;
        }
        let own = self.addresses[self.index];
        let endpoint = quic::listen(&self.folder, own)?;
        println!("listening");
        let beat = Arc::new(Notify::new());
        tokio::spawn(accept(endpoint.clone(), beat.clone()));
        let config = quic::client_config(&self.folder)?;
        let mut links = Vec::new();
        for peer in self.addresses.iter().filter(|address| **address != own) {
            links.push(endpoint.connect_with(config.clone(), *peer, "localhost")?.await?);
        }
        println!("connected");
        loop {
            if leads {
                tokio::time::sleep(INTERVAL).await;
            } else {
                beat.notified().await;
            }
            for link in &links {
                link.send_datagram(if leads { OF_LEADER } else { OF_FOLLOWER })?;
            }
        }
    }
}

async fn accept(endpoint: Endpoint, beat: Arc<Notify>) -> anyhow::Result<()> {
    while let Some(incoming) = endpoint.accept().await {
        tokio::spawn(receive(incoming.await?, beat.clone()));
    }
    Ok(())
}

async fn receive(link: Connection, beat: Arc<Notify>) {
    while let Ok(heartbeat) = link.read_datagram().await {
        if heartbeat == OF_LEADER {
            beat.notify_one();
        }
    }
}
