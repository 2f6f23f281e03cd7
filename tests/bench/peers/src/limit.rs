//! The practical limit: processes that replicate commands over QUIC, and do nothing else.
//!
//! Like a node of the project, each has a thread for the network and one for its log, which syncs
//! all batches that wait. Node 0 always leads. It combines the commands that have arrived into a
//! batch, and answers when a majority has synced it. The limit of reads is a single process that
//! echoes each request.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::{BufMut, Bytes, BytesMut};
use clap::Args;
use quinn::{Endpoint, RecvStream, SendStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::load::{self, Measurement, Operation, Process, Workload, free_ports};
use crate::quic::{address, connect, create_certificate, listen};

/// The size of the log file. When it is full, the log starts again at its beginning.
const LOG_BYTES: usize = 64 << 20;
/// The size of the client's place on its connection, which precedes each command.
const PLACE_BYTES: usize = 4;
/// The number and the size of a batch.
const HEADER_BYTES: usize = 16;
/// The most items that a task takes from its queue at once.
const ITEMS_MAX: usize = 4096;

/// A node of the practical limit.
#[derive(Args)]
pub struct Node {
    /// Its number; node 0 leads
    node: usize,
    /// The size of a command in bytes; with 0, the node only echoes requests
    command_bytes: usize,
    /// The folder with the certificate
    folder: PathBuf,
    /// The ports of all nodes
    ports: Vec<u16>,
}

/// What the leader reacts to.
enum Event {
    /// Requests have arrived on a connection. The answers are the places of the clients.
    Requests { bytes: Bytes, answers: UnboundedSender<Bytes> },
    /// A node has synced all batches up to this one.
    Synced { node: usize, batch: u64 },
}

/// Starts the nodes, and measures them.
pub async fn measure(workload: Workload, duration: Duration) -> anyhow::Result<Measurement> {
    let (count, command_bytes) = match workload.operation {
        Operation::Command { bytes } => (workload.nodes, bytes),
        Operation::LinearizableRead | Operation::LeaseRead => (1, 0),
        Operation::Http => bail!("the practical limit has no HTTP"),
    };
    let folder = tempfile::tempdir()?;
    create_certificate(folder.path())?;
    let ports = free_ports(count)?;
    let mut nodes = Vec::new();
    // The leader is the last one, because it connects to the others.
    for node in (0..count).rev() {
        let mut process = Command::new(std::env::current_exe()?)
            .args(["limit", &node.to_string(), &command_bytes.to_string()])
            .arg(folder.path())
            .args(ports.iter().map(u16::to_string))
            .stdout(Stdio::piped())
            .spawn()?;
        let output = process.stdout.take().context("the output is piped")?;
        nodes.push(Process(process));
        BufReader::new(output).read_line(&mut String::new())?;
    }
    let leader = address(ports[0]);
    let mut connections = Vec::new();
    for number in 0..workload.connections {
        let clients = (workload.clients - number).div_ceil(workload.connections);
        connections.push(Client::connect(folder.path(), leader, clients).await?);
    }
    load::measure(workload, duration, async move |client| {
        let connection = &connections[client % connections.len()];
        connection.call(client / connections.len(), command_bytes).await
    })
    .await
}

/// A connection of some clients, each with one command outstanding.
struct Client {
    requests: UnboundedSender<Bytes>,
    waiting: Arc<Mutex<Vec<Option<oneshot::Sender<()>>>>>,
    _endpoint: Endpoint,
}

impl Client {
    async fn connect(folder: &Path, leader: SocketAddr, clients: usize) -> anyhow::Result<Self> {
        let (endpoint, connection) = connect(folder, leader).await?;
        let (send, mut receive) = connection.open_bi().await?;
        let (requests, queue) = unbounded_channel();
        tokio::spawn(write(send, queue));
        let waiting = Arc::new(Mutex::new((0..clients).map(|_| None).collect::<Vec<_>>()));
        let answered: Arc<Mutex<Vec<Option<oneshot::Sender<()>>>>> = waiting.clone();
        tokio::spawn(async move {
            let mut buffer = BytesMut::new();
            while let Some(answers) = read(&mut receive, &mut buffer, PLACE_BYTES).await {
                let mut waiting = answered.lock().expect("no thread panics");
                for place in answers.chunks_exact(PLACE_BYTES).map(number) {
                    if let Some(client) = waiting[place as usize].take() {
                        client.send(()).ok();
                    }
                }
            }
        });
        Ok(Client { requests, waiting, _endpoint: endpoint })
    }

    async fn call(&self, place: usize, command_bytes: usize) -> anyhow::Result<()> {
        let (answer, answered) = oneshot::channel();
        self.waiting.lock().expect("no thread panics")[place] = Some(answer);
        let mut request = BytesMut::with_capacity(PLACE_BYTES + command_bytes);
        request.put_u32_le(place as u32);
        request.put_bytes(0x5a, command_bytes);
        self.requests.send(request.freeze())?;
        Ok(answered.await?)
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Returns all complete items of `size` bytes that have arrived, at least one; `None` at the end.
async fn read(stream: &mut RecvStream, buffer: &mut BytesMut, size: usize) -> Option<Bytes> {
    while buffer.len() < size {
        buffer.extend_from_slice(&stream.read_chunk(usize::MAX, true).await.ok()??.bytes);
    }
    let complete = buffer.len() / size * size;
    Some(buffer.split_to(complete).freeze())
}

/// Writes everything that waits at once.
async fn write(mut stream: SendStream, mut queue: UnboundedReceiver<Bytes>) {
    let mut items = Vec::new();
    while queue.recv_many(&mut items, ITEMS_MAX).await > 0 {
        let joined = match items.as_slice() {
            [item] => item.clone(),
            items => items.concat().into(),
        };
        items.clear();
        if stream.write_chunk(joined).await.is_err() {
            return;
        }
    }
}

/// Starts the thread of the log. It calls `synced` with the number of the last synced batch.
fn open_log(
    path: PathBuf,
    synced: impl Fn(u64) + Send + 'static,
) -> anyhow::Result<mpsc::Sender<(u64, Bytes)>> {
    let file = File::create(path)?;
    file.write_all_at(&vec![0; LOG_BYTES], 0)?;
    file.sync_all()?;
    let (sender, batches) = mpsc::channel::<(u64, Bytes)>();
    thread::spawn(move || {
        let (mut end, mut buffer) = (0, Vec::new());
        while let Ok((mut last, bytes)) = batches.recv() {
            buffer.clear();
            buffer.extend_from_slice(&bytes);
            while let Ok((batch, bytes)) = batches.try_recv() {
                last = batch;
                buffer.extend_from_slice(&bytes);
            }
            let start = if end + buffer.len() > LOG_BYTES { 0 } else { end };
            file.write_all_at(&buffer, start as u64).expect("the log can be written");
            file.sync_data().expect("the log can be synced");
            end = start + buffer.len();
            synced(last);
        }
    });
    Ok(sender)
}

impl Node {
    /// Runs until the process is killed.
    pub async fn run(&self) -> anyhow::Result<()> {
        let endpoint = listen(&self.folder, address(self.ports[self.node]))?;
        if self.command_bytes == 0 {
            return echo(endpoint).await;
        }
        let log = self.folder.join(format!("log-{}", self.node));
        if self.node == 0 { self.lead(endpoint, log).await } else { follow(endpoint, log).await }
    }

    async fn lead(&self, endpoint: Endpoint, log: PathBuf) -> anyhow::Result<()> {
        let (events, mut queue) = unbounded_channel();
        let own = events.clone();
        let log = open_log(log, move |batch| {
            own.send(Event::Synced { node: 0, batch }).ok();
        })?;
        let (mut followers, mut endpoints) = (Vec::new(), Vec::new());
        for (node, port) in self.ports.iter().enumerate().skip(1) {
            let (endpoint, connection) = connect(&self.folder, address(*port)).await?;
            endpoints.push(endpoint);
            let (send, mut receive) = connection.open_bi().await?;
            let (batches, waiting) = unbounded_channel();
            followers.push(batches);
            tokio::spawn(write(send, waiting));
            let events = events.clone();
            tokio::spawn(async move {
                let mut buffer = BytesMut::new();
                while let Some(synced) = read(&mut receive, &mut buffer, 8).await {
                    let batch = number(&synced[synced.len() - 8..]);
                    events.send(Event::Synced { node, batch }).ok();
                }
            });
        }
        let request_bytes = PLACE_BYTES + self.command_bytes;
        tokio::spawn(accept_clients(endpoint, request_bytes, events));
        println!("ready");

        let (mut synced, mut last, mut open) = (vec![0; self.ports.len()], 0, VecDeque::new());
        let mut arrived = Vec::new();
        while queue.recv_many(&mut arrived, ITEMS_MAX).await > 0 {
            let (mut commands, mut requests) = (BytesMut::new(), Vec::new());
            for event in arrived.drain(..) {
                match event {
                    Event::Requests { bytes, answers } => {
                        commands.extend_from_slice(&bytes);
                        requests.push((bytes, answers));
                    }
                    Event::Synced { node, batch } => synced[node] = batch,
                }
            }
            if !commands.is_empty() {
                last += 1;
                let mut batch = BytesMut::with_capacity(HEADER_BYTES + commands.len());
                batch.put_u64_le(last);
                batch.put_u64_le(commands.len() as u64);
                batch.extend_from_slice(&commands);
                let batch = batch.freeze();
                for follower in &followers {
                    follower.send(batch.clone())?;
                }
                log.send((last, batch))?;
                open.push_back((last, requests));
            }
            let mut sorted = synced.clone();
            sorted.sort_unstable();
            // A majority has synced this batch.
            let chosen = sorted[(sorted.len() - 1) / 2];
            while let Some((_, requests)) = open.pop_front_if(|(batch, _)| *batch <= chosen) {
                for (bytes, answers) in requests {
                    let places =
                        bytes.chunks_exact(request_bytes).flat_map(|it| &it[..PLACE_BYTES]);
                    answers.send(places.copied().collect()).ok();
                }
            }
        }
        Ok(())
    }
}

async fn accept_clients(endpoint: Endpoint, request_bytes: usize, events: UnboundedSender<Event>) {
    while let Some(incoming) = endpoint.accept().await {
        let events = events.clone();
        tokio::spawn(async move {
            let connection = incoming.await.ok()?;
            let (send, mut receive) = connection.accept_bi().await.ok()?;
            let (answers, queue) = unbounded_channel();
            tokio::spawn(write(send, queue));
            let mut buffer = BytesMut::new();
            while let Some(bytes) = read(&mut receive, &mut buffer, request_bytes).await {
                events.send(Event::Requests { bytes, answers: answers.clone() }).ok()?;
            }
            Some(())
        });
    }
}

async fn echo(endpoint: Endpoint) -> anyhow::Result<()> {
    println!("ready");
    while let Some(incoming) = endpoint.accept().await {
        tokio::spawn(async move {
            let connection = incoming.await.ok()?;
            let (mut send, mut receive) = connection.accept_bi().await.ok()?;
            while let Some(chunk) = receive.read_chunk(usize::MAX, true).await.ok()? {
                send.write_chunk(chunk.bytes).await.ok()?;
            }
            Some(())
        });
    }
    Ok(())
}

async fn follow(endpoint: Endpoint, log: PathBuf) -> anyhow::Result<()> {
    let (synced, queue) = unbounded_channel();
    let log = open_log(log, move |batch| {
        synced.send(Bytes::copy_from_slice(&batch.to_le_bytes())).ok();
    })?;
    println!("ready");
    let connection = endpoint.accept().await.context("the endpoint is open")?.await?;
    let (send, mut receive) = connection.accept_bi().await?;
    tokio::spawn(write(send, queue));
    let mut buffer = BytesMut::new();
    loop {
        while buffer.len() < HEADER_BYTES
            || buffer.len() < HEADER_BYTES + number(&buffer[8..16]) as usize
        {
            let chunk =
                receive.read_chunk(usize::MAX, true).await?.context("the leader stopped")?;
            buffer.extend_from_slice(&chunk.bytes);
        }
        let size = HEADER_BYTES + number(&buffer[8..16]) as usize;
        let batch = buffer.split_to(size).freeze();
        log.send((number(&batch[..8]), batch))?;
    }
}
