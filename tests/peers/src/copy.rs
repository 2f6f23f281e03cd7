//! Copies a file over one bare QUIC stream, between two threads, and syncs the copy.

use std::fs::File;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, ensure};

use crate::quic::{address, connect, create_certificate, listen};

const BUFFER_BYTES: u64 = 1 << 20;

/// Returns the bytes per second.
pub async fn measure(path: &Path) -> anyhow::Result<f64> {
    let folder = tempfile::tempdir()?;
    create_certificate(folder.path())?;
    let endpoint = listen(folder.path(), address(0))?;
    let (file, to) = (File::open(path)?, endpoint.local_addr()?);
    let (bytes, certificates) = (file.metadata()?.len(), folder.path().to_owned());
    let mut copy = File::create(folder.path().join("copy"))?;
    let began = Instant::now();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::spawn(move || runtime.block_on(send(&certificates, to, file)));

    let connection = endpoint.accept().await.context("the endpoint is open")?.await?;
    let mut stream = connection.accept_uni().await?;
    let mut buffer = vec![0; BUFFER_BYTES as usize];
    while let Some(count) = stream.read(&mut buffer).await? {
        copy.write_all(&buffer[..count])?;
    }
    copy.sync_all()?;
    ensure!(copy.metadata()?.len() == bytes, "the copy is incomplete");
    Ok(bytes as f64 / began.elapsed().as_secs_f64())
}

async fn send(folder: &Path, to: SocketAddr, mut file: File) -> anyhow::Result<()> {
    let (_endpoint, connection) = connect(folder, to).await?;
    let mut stream = connection.open_uni().await?;
    loop {
        let mut buffer = Vec::with_capacity(BUFFER_BYTES as usize);
        if (&mut file).take(BUFFER_BYTES).read_to_end(&mut buffer)? == 0 {
            break;
        }
        stream.write_chunk(buffer.into()).await?;
    }
    stream.finish()?;
    connection.closed().await;
    Ok(())
}
