//! Version 1 of the tutorial's bank, inside an actix-web application. Run it with
//! `cargo run --example bank --`:
//!
//! ```text
//! bank init my-cluster 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403
//! bank serve my-cluster/cluster.toml 1 127.0.0.1:8080    # also nodes 2 and 3, on other ports
//! curl -X PUT http://127.0.0.1:8080/payments/p1 -H 'Content-Type: application/json' \
//!   -d '{"from":"ada","to":"bob","amount":30}'
//! curl http://127.0.0.1:8080/accounts/bob
//! ```
use std::collections::BTreeMap;
use std::path::Path;

use actix_web::web::{Bytes, Data, get, put};
use actix_web::{App, HttpResponse, HttpServer, web};
use paxos_actors::http::HttpError;
use paxos_actors::node::bootstrap::{InitOptions, init};
use paxos_actors::service::IdempotencyKey;
use paxos_actors::{ClientOf, Context, Encoding, Node, NodeId, StateMachine};
use serde::{Deserialize, Serialize};

/// The balance of each account.
#[derive(Default, Serialize, Deserialize)]
pub struct Bank {
    balances: BTreeMap<String, u64>,
}

/// Changes the balances.
#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Moves money, if the payer has enough.
    Pay(Transfer),
}

/// An amount, its payer and its receiver.
#[derive(Serialize, Deserialize)]
pub struct Transfer {
    from: String,
    to: String,
    amount: u32,
}

impl Bank {
    /// Ada begins with all the money.
    fn balance(&self, account: &str) -> u64 {
        let initial = if account == "ada" { 100 } else { 0 };
        self.balances.get(account).copied().unwrap_or(initial)
    }

    /// Returns whether the payer had enough.
    fn pay(&mut self, Transfer { from, to, amount }: Transfer) -> bool {
        let Some(rest) = self.balance(&from).checked_sub(amount.into()) else { return false };
        self.balances.insert(from, rest);
        let sum = self.balance(&to) + u64::from(amount);
        self.balances.insert(to, sum);
        true
    }
}

impl StateMachine for Bank {
    const NAME: &'static str = "bank";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = bool;
    type Query = String;
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<'_>, command: Command) -> bool {
        match command {
            Command::Pay(transfer) => self.pay(transfer),
        }
    }

    fn query(&self, account: String) -> u64 {
        self.balance(&account)
    }
}

async fn balance(
    client: Data<ClientOf<Bank>>,
    account: web::Path<String>,
) -> actix_web::Result<HttpResponse> {
    Ok(HttpResponse::Ok().json(client.query(&account).await.map_err(HttpError::from)?))
}

/// Pays, and answers with the present balance of the payer.
///
/// The id in the path makes it safe to repeat a payment within an hour, also at another node.
async fn pay(
    client: Data<ClientOf<Bank>>,
    id: web::Path<String>,
    body: Bytes,
) -> actix_web::Result<HttpResponse> {
    let transfer: Transfer = serde_json::from_slice(&body)?;
    let payer = transfer.from.clone();
    let key = IdempotencyKey::new(&id, &body);
    let paid = client.execute_once(key, &Command::Pay(transfer)).await.map_err(HttpError::from)?;
    if !paid {
        return Err(HttpError::rejected(&format!("{payer} has too little money")).into());
    }
    Ok(HttpResponse::Ok().json(client.query(&payer).await.map_err(HttpError::from)?))
}

/// Runs a node and a web server until one of them stops.
pub async fn run(cluster_file: &Path, node: u64, address: &str) -> anyhow::Result<()> {
    let builder = Node::<Bank>::builder(cluster_file, NodeId(node)).restart_after_panics();
    let node = builder.spawn_typed().await?;
    let client = Data::new(node.client());
    let server = HttpServer::new(move || {
        App::new()
            .app_data(client.clone())
            .route("/accounts/{name}", get().to(balance))
            .route("/payments/{id}", put().to(pay))
    });
    let server = server.workers(2).bind(address)?.run();
    tokio::select! {
        stopped = server => stopped?,
        failure = node.failed() => return Err(failure.into()),
    }
    node.stop().await;
    Ok(())
}

#[actix_rt::main]
async fn main() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["init", folder, addresses] => {
            let addresses = addresses.split(',').map(String::from).collect();
            init::<Bank>(&InitOptions::new(folder, addresses))?;
            Ok(())
        }
        ["serve", file, node, address] => run(file.as_ref(), node.parse()?, address).await,
        _ => anyhow::bail!("init DIR A1,A2,A3 | serve CLUSTER_FILE NODE HTTP_ADDRESS"),
    }
}
