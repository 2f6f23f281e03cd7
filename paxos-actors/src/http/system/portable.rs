//! Asks `lsof` for the connections of this user.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::{env, io};

use rustix::process::geteuid;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// A run of `lsof` is slow. So only one runs at a time, and it answers for all connections that
/// were accepted before it began.
static LAST_LISTING: Mutex<Option<Listing>> = Mutex::const_new(None);

struct Listing {
    began: Instant,
    /// One line for each socket, such as `n127.0.0.1:50000->127.0.0.1:8401`.
    text: String,
}

/// Whether a process of this user holds the client's end of a connection.
pub async fn is_own_user(
    client: SocketAddr,
    server: SocketAddr,
    accepted: Instant,
) -> io::Result<bool> {
    // The direction matters, because this process has the other end.
    let socket = format!("n{client}->{server}");
    let mut last = LAST_LISTING.lock().await;
    // The task keeps the lock, because it outlasts a request that is cancelled.
    let find_socket = move || {
        let listing = match last.take().filter(|listing| listing.began > accepted) {
            Some(listing) => listing,
            None => list_connections()?,
        };
        Ok(last.insert(listing).text.lines().any(|line| line == socket))
    };
    spawn_blocking(find_socket).await?
}

fn list_connections() -> io::Result<Listing> {
    let began = Instant::now();
    let output = Command::new("lsof")
        .args(["-b", "-n", "-P", "-Fn", "-a", "-iTCP", "-u", &geteuid().as_raw().to_string()])
        // The environment of a node has the secret of its cluster.
        .env_clear()
        .envs(env::var_os("PATH").map(|path| ("PATH", path)))
        .stderr(Stdio::null())
        .output()
        .map_err(|error| io::Error::other(format!("lsof: {error}")))?;
    Ok(Listing { began, text: String::from_utf8_lossy(&output.stdout).into_owned() })
}
