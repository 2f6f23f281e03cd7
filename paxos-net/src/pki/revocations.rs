//! The revoked certificates of all lists in `ca.pem`.

use std::collections::{BTreeMap, BTreeSet};

use rustls_pki_types::CertificateRevocationListDer;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use crate::pki::chain::Certificate;

/// The beginning of the name of each authority that is derived from a secret.
pub(super) const SECRET_AUTHORITY: &str = "paxos secret authority";

/// The revoked serial numbers.
///
/// The signatures of the lists are not checked. They come from the file that says whom to trust,
/// and that file may lack the certificate of their issuer.
///
/// The order and the dates of the lists do not matter. So a newer list does not lift a suspension
/// (`certificateHold`): the operator must remove the lists that contain it.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    /// By the name of their issuer (RFC 5280, section 5.3.3).
    by_issuer: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
    /// The list of a secret is `PAXOS_REVOKED`. It also applies to the further trusted authorities,
    /// for which the node cannot sign a list.
    of_any_issuer: BTreeSet<Vec<u8>>,
}

impl Revocations {
    /// `None` if a list cannot be parsed.
    pub(crate) fn parse(lists: &[CertificateRevocationListDer<'_>]) -> Option<Self> {
        let mut revocations = Revocations::default();
        for list in lists {
            let (_, list) = CertificateRevocationList::from_der(list.as_ref()).ok()?;
            let issuer = list.issuer();
            let mut names = issuer.iter_common_name().filter_map(|name| name.as_str().ok());
            let serials = if names.any(|name| name.starts_with(SECRET_AUTHORITY)) {
                &mut revocations.of_any_issuer
            } else {
                revocations.by_issuer.entry(issuer.as_raw().to_vec()).or_default()
            };
            serials.extend(
                list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec()),
            );
        }
        Some(revocations)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_issuer.is_empty() && self.of_any_issuer.is_empty()
    }

    /// Whether a list names this certificate.
    pub(crate) fn contains(&self, certificate: &Certificate) -> bool {
        let of_issuer = self.by_issuer.get(&certificate.issuer);
        self.of_any_issuer.contains(&certificate.serial)
            || of_issuer.is_some_and(|serials| serials.contains(&certificate.serial))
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
