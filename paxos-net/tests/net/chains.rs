//! Revocation and expiry of certificates with intermediate authorities.

use std::time::{Duration, SystemTime};

use paxos_core::NodeId;
use paxos_net::internal::{Endpoint, HttpsCertificate, Identity};
use paxos_net::{Client, ClientConfig, ClientError, Credentials};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::support::company::Company;
use crate::support::{CLUSTER, Stub, World, address, until};

/// The chain of node 1.
const CHAIN: &str = "one team division";

/// Node 1 is three levels below `root`. Node 2, which checks it, has another root.
fn company() -> Company {
    let mut company = Company::default();
    company.authority("root", "root", 900);
    company.authority("division", "root", 800);
    company.authority("team", "division", 700);
    company.leaf("one", "team", &Identity::peer(CLUSTER, NodeId(1)));
    company.leaf("eve", "team", &Identity::client(CLUSTER, "eve").unwrap());
    company.authority("other", "other", 900);
    company.leaf("two", "other", &Identity::peer(CLUSTER, NodeId(2)));
    company.list("no-one", "team", &["one"]);
    company.list("no-eve", "team", &["eve"]);
    company.list("no-team", "division", &["team"]);
    company.list("no-division", "root", &["division"]);
    company.list("empty", "root", &[]);
    company
}

fn endpoint(node: u64, credentials: &Credentials) -> Endpoint {
    World::new().endpoint_with(&Stub::new(node), |config| config.credentials = credentials.clone())
}

async fn call(client: &Credentials, node: u64, server: &Credentials) -> Result<(), ClientError> {
    let endpoint = endpoint(node, server);
    let nodes = [(NodeId(node), address(&endpoint))].into();
    let mut config = ClientConfig::new(CLUSTER, nodes, client.clone());
    config.timeout = Duration::from_secs(30);
    Client::new(config).unwrap().status(NodeId(node)).await.map(drop)
}

fn certificates(company: &Company, chain: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(company.file(chain).as_bytes()).map(Result::unwrap).collect()
}

/// Whether node 2 with this `ca.pem` accepts the chain: as a server, as a client, and over HTTPS.
async fn accepts(company: &Company, chain: &str, trusted: &str) -> [bool; 3] {
    let one = company.credentials(chain, "other");
    let two = company.credentials("two", trusted);
    let is_accepted = |result: Result<(), ClientError>| {
        if let Err(error) = &result {
            assert!(error.to_string().contains("Revoked"), "{chain} at {trusted}: {error}");
        }
        result.is_ok()
    };
    let https = HttpsCertificate::new(&two, false).unwrap();
    [
        is_accepted(call(&one, 2, &two).await),
        is_accepted(call(&two, 1, &one).await),
        https.client_with_chain(&certificates(company, chain)).unwrap().is_trusted(),
    ]
}

async fn assert_refused(company: &Company, chain: &str, trusted: &str) {
    assert_eq!(accepts(company, chain, trusted).await, [false; 3], "{chain} at {trusted}");
}

async fn assert_accepted(company: &Company, chain: &str, trusted: &str) {
    assert_eq!(accepts(company, chain, trusted).await, [true; 3], "{chain} at {trusted}");
}

#[tokio::test]
async fn every_list_of_an_issuer_counts_in_any_order() {
    let company = company();
    assert_accepted(&company, CHAIN, "root empty no-eve").await;
    assert_refused(&company, CHAIN, "root no-eve no-one").await;
    assert_refused(&company, CHAIN, "no-one no-eve root").await;
    assert_refused(&company, CHAIN, "root empty no-eve no-division").await;
}

#[tokio::test]
async fn a_revoked_intermediate_is_refused_at_any_depth() {
    let company = company();
    assert_refused(&company, CHAIN, "root no-team").await;
    assert_refused(&company, CHAIN, "root no-division").await;
    assert_refused(&company, "one root division team", "root no-division").await;
}

#[tokio::test]
async fn a_revoked_intermediate_is_refused_although_it_is_among_the_trusted_authorities() {
    let company = company();
    assert_accepted(&company, "one", "team empty no-eve").await;
    assert_refused(&company, "one", "root division team no-team").await;
    assert_refused(&company, "one", "root division team no-division").await;
    assert_refused(&company, CHAIN, "root team no-division").await;
    // No authority is left.
    assert_refused(&company, "one", "team no-team").await;
}

#[tokio::test]
async fn a_forged_issuer_does_not_hide_a_revocation() {
    let mut company = company();
    company.authority("forger", "forger", 900);
    company.reissue("team.2", "team", "forger", 900);
    let chain = "one team.2 forger team division";
    for trusted in ["root no-team", "root no-division", "division team no-division"] {
        let one = company.credentials(chain, "other");
        let two = company.credentials("two", trusted);
        assert!(call(&one, 2, &two).await.is_err(), "{trusted}");
        assert!(call(&two, 1, &one).await.is_err(), "{trusted}");
    }
}

#[tokio::test]
async fn a_chain_is_accepted_while_it_has_a_path_without_revoked_certificates() {
    let mut company = company();
    company.reissue("team.2", "team", "root", 700);
    assert_accepted(&company, "one team team.2 division", "root no-division no-team").await;
    assert_accepted(&company, "one team.2", "root division team no-team").await;
    company.list("no-root", "root", &["root"]);
    assert_accepted(&company, CHAIN, "root no-root").await;
}

#[tokio::test]
async fn a_list_applies_only_to_the_serial_numbers_of_its_issuer() {
    let mut company = company();
    // `one`, `team` and `other` all have the number 1.
    company.list("foreign", "other", &["other"]);
    assert_accepted(&company, CHAIN, "root other foreign").await;
}

#[tokio::test]
async fn open_connections_end_when_an_intermediate_is_revoked() {
    let company = company();
    let before = company.credentials("two", "root empty");
    let after = company.credentials("two", "root empty no-division");
    let (one, two) = (endpoint(1, &company.credentials(CHAIN, "other")), endpoint(2, &before));
    let links = [one.link(NodeId(2), address(&two)), two.link(NodeId(1), address(&one))];
    until("both links are up", || links.iter().all(|link| link.report().up)).await;
    let https = HttpsCertificate::new(&before, false).unwrap();
    let mut client = https.client_with_chain(&certificates(&company, CHAIN)).unwrap();
    assert!(client.is_trusted());

    two.certificate().replace(&after).unwrap();
    https.replace(&after).unwrap();
    assert!(!client.is_trusted());
    until("both links are down", || links.iter().all(|link| !link.report().up)).await;
}

/// The days that a folder has left, and the authority that limits them.
fn expiry(company: &Company, chain: &str, trusted: &str) -> (i64, String) {
    let credentials = company.credentials(chain, trusted);
    let days = credentials.report().days_left(SystemTime::now());
    (days, credentials.limiting_authority().unwrap_or_default())
}

#[test]
fn a_chain_expires_with_its_first_certificate_in_either_file() {
    let mut company = company();
    company.reissue("team.2", "team", "division", 10);
    company.reissue("division.2", "division", "root", -3);
    company.reissue("root.2", "root", "root.2", 30);
    for (chain, trusted, days, name) in [
        (CHAIN, "root", 400, ""),
        ("one team.2 division", "root", 10, "CN=team"),
        ("one team division.2", "root", -3, "CN=division"),
        (CHAIN, "root.2", 30, "CN=root"),
        ("one team division root", "root.2", 30, "CN=root"),
        ("one", "team.2", 10, "CN=team"),
        ("one", "root.2 team division", 30, "CN=root"),
    ] {
        assert_eq!(expiry(&company, chain, trusted), (days, name.to_owned()), "{chain}, {trusted}");
    }
}

#[test]
fn authorities_that_a_chain_does_not_need_do_not_shorten_it() {
    let mut company = company();
    company.authority("retired", "retired", 5);
    company.reissue("root.2", "root", "root.2", 5);
    company.authority("root.3", "root.3", 5);
    company.reissue("root.4", "root", "retired", 5);
    for trusted in ["retired root", "root.2 root", "root root.2", "root.3 root"] {
        assert_eq!(expiry(&company, CHAIN, trusted).0, 400, "{trusted}");
    }
    assert_eq!(expiry(&company, "one team division root.4", "root").0, 400);
}

#[test]
fn a_root_with_the_same_name_and_another_key_does_not_extend_a_chain() {
    let mut company = company();
    company.reissue("root.2", "root", "root.2", 5);
    company.authority("root.3", "root.3", 900);
    assert_eq!(expiry(&company, CHAIN, "root.2 root.3").0, 5);
}
