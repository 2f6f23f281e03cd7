//! A bank like that of the tutorial, inside an actix-web application. Run it with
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
use paxos_actors::{ClientOf, Node, NodeId, actor, data};

/// The balance of each account.
#[data]
#[derive(Default)]
pub struct Bank {
    balances: BTreeMap<String, u64>,
}

/// An amount, its payer and its receiver.
#[data]
pub struct Transfer {
    from: String,
    to: String,
    amount: u32,
}

/// The payer has less than the amount.
#[data]
pub struct TooLittle {
    balance: u64,
}

#[actor(name = "bank")]
impl Bank {
    /// Moves money, and returns what the payer has left.
    #[command]
    fn pay(&mut self, transfer: Transfer) -> Result<u64, TooLittle> {
        let Transfer { from, to, amount } = transfer;
        let balance = self.balance(from.clone());
        let rest = balance.checked_sub(amount.into()).ok_or(TooLittle { balance })?;
        self.balances.insert(from.clone(), rest);
        let sum = self.balance(to.clone()) + u64::from(amount);
        self.balances.insert(to, sum);
        Ok(self.balance(from))
    }

    /// Returns the balance. Ada begins with all the money.
    #[query]
    fn balance(&self, account: String) -> u64 {
        let initial = if account == "ada" { 100 } else { 0 };
        self.balances.get(&account).copied().unwrap_or(initial)
    }
}

async fn balance(
    client: Data<ClientOf<Bank>>,
    account: web::Path<String>,
) -> actix_web::Result<HttpResponse> {
    let balance = client.send(calls::Balance { account: account.into_inner() }).await;
    Ok(HttpResponse::Ok().json(balance.map_err(HttpError::from)?))
}

/// Pays, and answers with what the payer has left.
///
/// The id in the path makes it safe to repeat a payment within an hour, also at another node.
async fn pay(
    client: Data<ClientOf<Bank>>,
    id: web::Path<String>,
    body: Bytes,
) -> actix_web::Result<HttpResponse> {
    let transfer = serde_json::from_slice(&body)?;
    match client.send_once(&id, calls::Pay { transfer }).await.map_err(HttpError::from)? {
        Ok(rest) => Ok(HttpResponse::Ok().json(rest)),
        Err(TooLittle { balance }) => {
            Err(HttpError::rejected(&format!("the payer has only {balance}")).into())
        }
    }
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
