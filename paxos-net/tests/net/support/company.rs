//! Authorities of any depth, with their certificates and revocation lists.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use paxos_net::Credentials;
use paxos_net::internal::{Identity, IdentityRole, Leaf, server_name};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};

const DAY_S: i64 = 24 * 3600;

/// Certificates and lists by their labels. A certificate `team` and its successor `team.2` have the
/// same subject. Each issuer numbers its certificates from 1.
#[derive(Default)]
pub struct Company {
    certificates: BTreeMap<&'static str, Issued>,
    lists: BTreeMap<&'static str, String>,
}

struct Issued {
    issuer: &'static str,
    params: CertificateParams,
    key: String,
    pem: String,
}

impl Company {
    /// Adds an authority that has `days` full days left. A root is its own issuer.
    pub fn authority(&mut self, label: &'static str, issuer: &'static str, days: i64) {
        let mut params = params(label, days);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        self.sign(label, issuer, params, KeyPair::generate().unwrap());
    }

    /// Adds another certificate for the key of `old`.
    pub fn reissue(&mut self, label: &'static str, old: &str, issuer: &'static str, days: i64) {
        let old = &self.certificates[old];
        let key = KeyPair::from_pem(&old.key).unwrap();
        let mut renewed = old.params.clone();
        renewed.not_after = params(label, days).not_after;
        self.sign(label, issuer, renewed, key);
    }

    /// Adds a certificate that has 400 days left.
    pub fn leaf(&mut self, label: &'static str, issuer: &'static str, identity: &Identity) {
        let mut params = params(label, 400);
        params.subject_alt_names.push(SanType::URI(identity.to_string().try_into().unwrap()));
        if let IdentityRole::Peer(node) = identity.role {
            let name = server_name(identity.cluster, node);
            params.subject_alt_names.push(SanType::DnsName(name.try_into().unwrap()));
        }
        self.sign(label, issuer, params, KeyPair::generate().unwrap());
    }

    /// Adds a revocation list.
    pub fn list(&mut self, label: &'static str, issuer: &str, revoked: &[&str]) {
        let entry = |label: &&str| RevokedCertParams {
            serial_number: self.certificates[*label].params.serial_number.clone().unwrap(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: SerialNumber::from(self.lists.len() as u64 + 1),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let pem = list.signed_by(&self.issuer(issuer)).unwrap().pem().unwrap();
        self.lists.insert(label, pem);
    }

    /// The folder whose `cert.pem` and `ca.pem` have these labels, separated by spaces.
    pub fn credentials(&self, chain: &str, trusted: &str) -> Credentials {
        let key = self.certificates[chain.split(' ').next().unwrap()].key.clone();
        let leaf = Leaf { certificate: self.file(chain), key, authority: self.file(trusted) };
        Credentials::of_leaf(&leaf).unwrap()
    }

    pub fn file(&self, labels: &str) -> String {
        let pem = |label: &str| match self.lists.get(label) {
            Some(list) => list.clone(),
            None => self.certificates[label].pem.clone(),
        };
        labels.split_whitespace().map(pem).collect()
    }

    fn issuer(&self, label: &str) -> Issuer<'static, KeyPair> {
        let issued = &self.certificates[label];
        Issuer::new(issued.params.clone(), KeyPair::from_pem(&issued.key).unwrap())
    }

    fn sign(
        &mut self,
        label: &'static str,
        issuer: &'static str,
        mut params: CertificateParams,
        key: KeyPair,
    ) {
        let earlier = self.certificates.values().filter(|issued| issued.issuer == issuer).count();
        params.serial_number = Some(SerialNumber::from(earlier as u64 + 1));
        let certificate = if label == issuer {
            params.self_signed(&key)
        } else {
            params.signed_by(&key, &self.issuer(issuer))
        };
        let pem = certificate.unwrap().pem();
        self.certificates.insert(label, Issued { issuer, params, key: key.serialize_pem(), pem });
    }
}

fn params(label: &str, days: i64) -> CertificateParams {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    let end = Duration::from_secs((now_s + days * DAY_S + DAY_S / 2) as u64);
    let mut params = CertificateParams::default();
    params.not_after = date_time_ymd(1970, 1, 1) + end;
    params.distinguished_name.push(DnType::CommonName, label.split('.').next().unwrap());
    params.use_authority_key_identifier_extension = true;
    params
}
