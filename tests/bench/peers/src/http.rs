//! Clients that send the same JSON request again and again, each on its own HTTP/1.1 connection.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::load::{self, Measurement, Workload};

pub async fn measure(
    workload: Workload,
    duration: Duration,
    host: String,
    path: &'static str,
    body: String,
) -> anyhow::Result<Measurement> {
    let mut connections = Vec::new();
    for _ in 0..workload.clients {
        let stream = TcpStream::connect(&host).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        connections.push(Mutex::new(sender));
    }
    let body = Bytes::from(body);
    load::measure(workload, duration, async move |client| {
        let request =
            Request::post(path).header(HOST, &host).header(CONTENT_TYPE, "application/json");
        let mut sender = connections[client].lock().await;
        sender.ready().await?;
        let response = sender.send_request(request.body(Full::new(body.clone()))?).await?;
        let (status, answer) = (response.status(), response.collect().await?.to_bytes());
        ensure!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&answer));
        Ok(())
    })
    .await
}
