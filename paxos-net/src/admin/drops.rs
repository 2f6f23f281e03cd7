//! Reads the commands in which a replica has failed. That needs an admin's certificate.

use std::time::Duration;

use paxos_core::NodeId;
use paxos_core::internal::CommandPlace;
use paxos_core::service::batch::COMMAND_MAX;
use tokio::time::{Instant, sleep};

use crate::client::calls::ask_over;
use crate::client::error::ClientError;
use crate::client::wire::Wire;
use crate::client::{Client, unexpected};
use crate::wire::drops::{FailedCommand, FailurePage};
use crate::wire::protocol::{Call, Response};

/// The limit on the JSON of a command, which repeats the names of its fields.
const JSON_MAX: usize = 256 * COMMAND_MAX;

/// The delay before a busy node is asked again.
const BUSY_DELAY: Duration = Duration::from_millis(20);

/// The report of one node about a command; `None` if it has none.
///
/// # Errors
/// See [`ClientError`].
pub async fn read_failure(
    client: &Client,
    node: NodeId,
    place: CommandPlace,
) -> Result<Option<FailedCommand>, ClientError> {
    let wire = client.dial(node, client.deadline()).await?;
    let mut json = String::new();
    while json.len() < JSON_MAX {
        let call = Call::ReadFailure { place, offset: json.len() };
        let Some(page) = ask_page(&wire, &call, client.deadline()).await? else { return Ok(None) };
        let Some(text) = &page.part.command else { return Ok(Some(page.part)) };
        json.push_str(text);
        if page.is_last {
            return Ok(Some(FailedCommand { command: Some(json), ..page.part }));
        }
        if text.is_empty() {
            break;
        }
    }
    Err(unexpected())
}

async fn ask_page(
    wire: &Wire,
    call: &Call,
    deadline: Instant,
) -> Result<Option<FailurePage>, ClientError> {
    loop {
        match ask_over(wire, call.clone(), deadline).await {
            Ok(Response::Failure(page)) => return Ok(page.map(|page| *page)),
            Ok(_) => return Err(unexpected()),
            Err(ClientError::Busy) if Instant::now() < deadline => sleep(BUSY_DELAY).await,
            Err(error) => return Err(error),
        }
    }
}
