//! The codes and texts with which connections are closed.

use std::fmt;

use quinn::{Connection, ConnectionError, TransportErrorCode, VarInt};

use crate::wire::codec::ALPNS;

/// The TLS alert no_application_protocol, as QUIC carries it.
const NO_COMMON_PROTOCOL: u64 = 0x100 + 120;

/// The TLS alert certificate_expired. It also stands for a certificate that is not valid yet.
const CERTIFICATE_EXPIRED: u64 = 0x100 + 45;

/// The end of the description of that alert. The text of TLS contains the present time, so a log
/// would repeat it after each attempt.
pub(crate) const OUTSIDE_DATES: &str =
    "has expired or is not valid yet: check the clocks of both hosts, and then its dates";

/// Begins the error of a handshake with the wrong node. quinn passes on only its text.
pub(crate) const OTHER_NODE: &str = "another node answers";

/// A reason to close a connection. The code is part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Close {
    code: u32,
    text: &'static str,
}

impl Close {
    pub(crate) const DONE: Close = Close { code: 0, text: "done" };
    pub(crate) const STOPPING: Close = Close { code: 256, text: "this node is stopping" };
    pub(crate) const FOREIGN: Close =
        Close { code: 257, text: "the certificate belongs to another cluster" };
    pub(crate) const ROLE: Close = Close { code: 258, text: "role not allowed on this ALPN" };
    pub(crate) const MONITOR: Close = Close {
        code: Close::ROLE.code,
        text: "the certificate of a monitor can only read /metrics over HTTPS",
    };
    /// Old programs give up and print the text only for the codes of certificate errors. After any
    /// other code they retry, and then report a missing quorum.
    pub(crate) const TOO_OLD: Close =
        Close { code: Close::ROLE.code, text: "its program is too old" };
    pub(crate) const NO_IDENTITY: Close =
        Close { code: 259, text: "the certificate contains no identity" };
    pub(crate) const TOO_MANY: Close = Close {
        code: 260,
        text: "too many connections of this identity: see connections_per_identity",
    };
    pub(crate) const NO_HELLO: Close = Close { code: 261, text: "no valid hello in time" };
    pub(crate) const REFUSED: Close = Close { code: 262, text: "the hello was refused" };
    pub(crate) const REPLACED: Close =
        Close { code: 263, text: "replaced by a newer connection of the same node" };
    pub(crate) const TOO_LARGE: Close = Close { code: 264, text: "a frame exceeds the limit" };
    pub(crate) const UNDECODABLE: Close = Close { code: 265, text: "frames cannot be decoded" };
    pub(crate) const STALLED: Close = Close { code: 267, text: "a request did not arrive in time" };
    pub(crate) const REMOVED: Close =
        Close { code: 268, text: "the node was removed from the cluster" };
    pub(crate) const DISTRUSTED: Close =
        Close { code: 269, text: "the certificate was revoked, or its authority was retired" };
    pub(crate) const OVERLOADED: Close =
        Close { code: 270, text: "too much data in incomplete requests: try again" };
    pub(crate) const FORMER_LIFE: Close =
        Close { code: 271, text: "the node has rejoined, and this is a former life" };
    pub(crate) const SLOW: Close =
        Close { code: 266, text: "the client reads responses too slowly" };

    /// Closes the connection. Data in transit is lost.
    pub(crate) fn apply(self, connection: &Connection) {
        connection.close(self.code(), self.reason());
    }

    /// Closes the connection with this code and another text. Later calls change neither.
    pub(crate) fn apply_with(self, connection: &Connection, text: &str) {
        connection.close(self.code(), text.as_bytes());
    }

    pub(crate) fn reason(self) -> &'static [u8] {
        self.text.as_bytes()
    }

    pub(crate) fn code(self) -> VarInt {
        VarInt::from_u32(self.code)
    }
}

impl fmt::Display for Close {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "connection closed: {} (code {})", self.text, self.code)
    }
}

/// Describes why a connection ended.
pub(crate) fn describe(error: &ConnectionError) -> String {
    match error {
        ConnectionError::ConnectionClosed(close)
            if u64::from(close.error_code) == NO_COMMON_PROTOCOL =>
        {
            let ours: Vec<_> = ALPNS.iter().map(|(alpn, ..)| *alpn).collect();
            format!(
                "the other side supports none of the protocols that this side offers (this program \
                 supports {}): upgrade the older one (error 120)",
                ours.join(", ")
            )
        }
        ConnectionError::ConnectionClosed(close)
            if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
        {
            "the node is stopping, or has too many new connections: try again".to_owned()
        }
        _ if is_abandoned(error) => {
            "the node has ended the handshake: see its log, it may wait for its peers".to_owned()
        }
        ConnectionError::ApplicationClosed(close) => {
            let text = String::from_utf8_lossy(&close.reason);
            format!("closed by the other side: {text} (code {})", close.error_code)
        }
        ConnectionError::ConnectionClosed(close)
            if u64::from(close.error_code) == CERTIFICATE_EXPIRED =>
        {
            format!("by the clock of the other side, our certificate {OUTSIDE_DATES}")
        }
        ConnectionError::TransportError(error) if u64::from(error.code) == CERTIFICATE_EXPIRED => {
            format!("by the clock of this host, the other side's certificate {OUTSIDE_DATES}")
        }
        ConnectionError::ConnectionClosed(close) if is_tls(u64::from(close.error_code)) => {
            let text = String::from_utf8_lossy(&close.reason);
            format!(
                "the other side refused our certificate or protocol: {}: {text}",
                close.error_code
            )
        }
        ConnectionError::TransportError(error) if is_tls(u64::from(error.code)) => {
            format!("the other side's certificate or protocol was refused: {error}")
        }
        ConnectionError::Reset => "the other side has restarted".to_owned(),
        ConnectionError::TimedOut => "no packets arrived in time".to_owned(),
        other => other.to_string(),
    }
}

/// Whether one side has closed the connection. A process that dies closes none.
pub(crate) fn is_announced(error: &ConnectionError) -> bool {
    !matches!(error, ConnectionError::Reset | ConnectionError::TimedOut)
}

/// Whether the other side closed the connection before the handshake was complete, without an
/// error. A node does so if its peer has connected in the meantime.
pub(crate) fn is_abandoned(error: &ConnectionError) -> bool {
    let code = TransportErrorCode::APPLICATION_ERROR;
    matches!(error, ConnectionError::ConnectionClosed(close) if close.error_code == code)
}

/// Whether the connection failed because of a certificate or a role, so that a retry cannot
/// succeed.
pub(crate) fn is_certificate(error: &ConnectionError) -> bool {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            [Close::FOREIGN, Close::ROLE, Close::NO_IDENTITY]
                .iter()
                .any(|reason| reason.code() == close.error_code)
        }
        ConnectionError::ConnectionClosed(close) => is_tls(u64::from(close.error_code)),
        ConnectionError::TransportError(error) => is_tls(u64::from(error.code)),
        _ => false,
    }
}

/// TLS alerts have their own range of QUIC error codes (RFC 9001, section 4.8).
fn is_tls(code: u64) -> bool {
    (0x100..0x200).contains(&code)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quinn::ConnectionClose;

    use super::*;

    #[test]
    fn an_error_about_a_date_names_the_clock_and_stays_the_same() {
        let alert = rustls::AlertDescription::from(rustls::CertificateError::NotValidYet);
        let error_code = TransportErrorCode::crypto(alert.into());
        let texts = ["verification time 1", "verification time 2"].map(|reason| {
            let close = ConnectionClose { error_code, frame_type: None, reason: reason.into() };
            describe(&ConnectionError::ConnectionClosed(close))
        });
        assert!(texts[0].contains("by the clock of the other side"), "{texts:?}");
        assert_eq!(texts[0], texts[1]);
    }

    #[test]
    fn a_refused_connection_names_its_possible_causes() {
        let error_code = TransportErrorCode::CONNECTION_REFUSED;
        let close = ConnectionClose { error_code, frame_type: None, reason: Bytes::new() };
        assert!(describe(&ConnectionError::ConnectionClosed(close)).contains("is stopping"));
    }
}
