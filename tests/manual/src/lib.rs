//! The crate `bank` of the tutorial, which the other pages of the manual import.
//!
//! The script `tutorial` checks that `service.rs` is the library that the tutorial ends with.

#[allow(missing_docs, reason = "the tutorial explains these items")]
mod service;

pub use service::*;

/// Each page with Rust code.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../../README.md")]
    mod readme {}
    #[doc = include_str!("../../../docs/build/access.md")]
    mod access {}
    #[doc = include_str!("../../../docs/build/clients.md")]
    mod clients {}
    #[doc = include_str!("../../../docs/build/databases.md")]
    mod databases {}
    #[doc = include_str!("../../../docs/build/embedding.md")]
    mod embedding {}
    #[doc = include_str!("../../../docs/build/http.md")]
    mod http {}
    #[doc = include_str!("../../../docs/build/later.md")]
    mod later {}
    #[doc = include_str!("../../../docs/build/service-changes.md")]
    mod service_changes {}
    #[doc = include_str!("../../../docs/build/services.md")]
    mod services {}
    #[doc = include_str!("../../../docs/build/testkit.md")]
    mod testkit {}
    #[doc = include_str!("../../../docs/operate/backups.md")]
    mod backups {}
}
