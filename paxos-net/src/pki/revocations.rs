//! The revoked certificates of all lists in `ca.pem`.

use std::collections::{BTreeMap, BTreeSet};

use rustls_pki_types::CertificateRevocationListDer;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use crate::pki::chain::Certificate;

/// The revoked serial numbers, by the name of their issuer (RFC 5280, section 5.3.3).
///
/// The signatures of the lists are not checked. They come from the file that says whom to trust,
/// and that file may lack the certificate of their issuer.
#[derive(Debug)]
pub(crate) struct Revocations(BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>);

impl Revocations {
    /// `None` if a list cannot be parsed.
    pub(crate) fn parse(lists: &[CertificateRevocationListDer<'_>]) -> Option<Self> {
        let mut revoked = BTreeMap::<Vec<u8>, BTreeSet<Vec<u8>>>::new();
        for list in lists {
            let (_, list) = CertificateRevocationList::from_der(list.as_ref()).ok()?;
            let serials =
                list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec());
            revoked.entry(list.issuer().as_raw().to_vec()).or_default().extend(serials);
        }
        Some(Revocations(revoked))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a list names this certificate.
    pub(crate) fn contains(&self, certificate: &Certificate) -> bool {
        self.0.get(&certificate.issuer).is_some_and(|serials| serials.contains(&certificate.serial))
    }

    /// Whether every path from a certificate through these authorities has a revoked certificate.
    /// A root cannot revoke itself.
    pub(crate) fn block_all_paths(&self, from: &Certificate, authorities: &[&Certificate]) -> bool {
        let mut is_reached = vec![false; authorities.len()];
        let mut pending = vec![from];
        let mut is_blocked = false;
        while let Some(certificate) = pending.pop() {
            if certificate.is_root() {
                return false;
            }
            if self.contains(certificate) {
                is_blocked = true;
                continue;
            }
            let mut has_issuer = false;
            for (authority, is_reached) in authorities.iter().zip(&mut is_reached) {
                if certificate.is_issued_by(authority) {
                    has_issuer = true;
                    if !std::mem::replace(is_reached, true) {
                        pending.push(*authority);
                    }
                }
            }
            if !has_issuer {
                return false;
            }
        }
        is_blocked
    }
}
