//! The two kinds of frame in which calls and their responses travel.
//!
//! A call for the gateway is a [`ClientRequest`] in the codec of the connection. Any other call is
//! JSON in an envelope, with either codec, and so is its response. Only a [`LogPage`] is too large
//! for that, and has an envelope of its own.
//!
//! [`LogPage`]: super::LogPage

use bytes::Bytes;
use paxos_core::FrameworkVersion;
use paxos_core::internal::VersionEnvelope;
use serde::{Deserialize, Serialize};

use super::backup::LogPageFrame;
use super::codec::{Codec, DecodeError};
use super::protocol::{Call, ClientRequest, ClientResponse, Response};

/// A call or its response. A node that does not know the call can still read the id, and answer.
#[derive(Serialize, Deserialize)]
pub(crate) struct JsonFrame {
    id: u64,
    json: String,
}

/// A frame that a node has received from a client.
pub(crate) struct ReceivedCall {
    pub(crate) id: u64,
    pub(crate) timeout_ms: u64,
    /// `None` if this program does not know the call.
    pub(crate) call: Option<Call>,
    /// Whether the client expects the response in an envelope.
    pub(crate) is_json: bool,
}

/// A response to a call in a JSON frame.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum EnvelopedResponse {
    Json(VersionEnvelope<JsonFrame>),
    Page(VersionEnvelope<LogPageFrame>),
}

impl JsonFrame {
    pub(crate) fn wrap(id: u64, content: &impl Serialize) -> VersionEnvelope<Self> {
        let json = serde_json::to_string(content).expect("plain data always encodes");
        VersionEnvelope::new(FrameworkVersion::V2, JsonFrame { id, json })
    }
}

impl ReceivedCall {
    /// Fails if the frame is no request at all.
    pub(crate) fn decode(codec: Codec, frame: &Bytes) -> Result<Self, DecodeError> {
        let error = match codec.decode_frame(frame) {
            Ok(ClientRequest { id, timeout_ms, call }) => {
                let call = Some(call).filter(|call| !call.bypasses_gateway());
                return Ok(ReceivedCall { id, timeout_ms, call, is_json: false });
            }
            Err(error) => error,
        };
        if let Ok(VersionEnvelope { body: JsonFrame { id, json }, .. }) = codec.decode(frame) {
            let call = serde_json::from_str(&json).ok().filter(Call::bypasses_gateway);
            return Ok(ReceivedCall { id, timeout_ms: 0, call, is_json: true });
        }
        let id = id_of_unknown_call(codec, frame).ok_or(error)?;
        Ok(ReceivedCall { id, timeout_ms: 0, call: None, is_json: false })
    }
}

impl From<ClientResponse> for EnvelopedResponse {
    fn from(ClientResponse { id, response, .. }: ClientResponse) -> Self {
        match response {
            Response::Log(Some(page)) => {
                Self::Page(VersionEnvelope::new(FrameworkVersion::V3, LogPageFrame { id, page }))
            }
            other => Self::Json(JsonFrame::wrap(id, &other)),
        }
    }
}

/// Decodes a response in any kind of frame. One in an envelope names no leader.
///
/// # Errors
/// If the frame is no response that this program knows.
pub fn decode_response(codec: Codec, frame: &[u8]) -> Result<ClientResponse, DecodeError> {
    codec.decode(frame).or_else(|error| {
        if let Ok(VersionEnvelope { body: LogPageFrame { id, page }, .. }) = codec.decode(frame) {
            return Ok(ClientResponse { id, leader: None, response: Response::Log(Some(page)) });
        }
        let VersionEnvelope { body: JsonFrame { id, json }, .. } =
            codec.decode(frame).or(Err(error))?;
        // A pong fits no call in a JSON frame. So only that call fails, and not the connection.
        let response = serde_json::from_str(&json).unwrap_or(Response::Pong);
        Ok(ClientResponse { id, leader: None, response })
    })
}

/// The id of a well-formed request with a call that cannot be decoded.
fn id_of_unknown_call(codec: Codec, frame: &[u8]) -> Option<u64> {
    #[derive(Deserialize)]
    struct Head {
        id: u64,
    }
    // serde reports an unknown variant as a custom error.
    let is_well_formed = codec == Codec::Json
        || postcard::from_bytes::<ClientRequest>(frame) == Err(postcard::Error::SerdeDeCustom);
    let head = codec.decode_start::<Head>(frame)?;
    is_well_formed.then_some(head.id)
}

#[cfg(test)]
mod tests {
    use paxos_core::Slot;

    use super::*;
    use crate::wire::backup::LogPage;
    use crate::wire::protocol::Refused;

    proptest::proptest! {
        #[test]
        fn pages_and_other_responses_are_never_confused(id: u64, end: u64, text: String) {
            let page = LogPage { bytes: text.clone().into(), end: Slot(end) };
            let refusal = Response::Refused(Refused::NotAllowed { identity: text });
            for response in [Response::Log(Some(page)), refusal] {
                let sent = ClientResponse { id, leader: None, response };
                for codec in [Codec::Binary, Codec::Json] {
                    let frame = codec.encode(&EnvelopedResponse::from(sent.clone()));
                    assert_eq!(decode_response(codec, &frame).as_ref(), Ok(&sent));
                }
            }
        }
    }

    #[test]
    fn an_unknown_response_in_a_json_frame_reaches_its_call() {
        let frame = Codec::Binary.encode(&JsonFrame::wrap(7, &"Future"));
        assert_eq!(decode_response(Codec::Binary, &frame).unwrap().id, 7);
    }

    #[test]
    fn each_call_is_known_only_in_its_own_kind_of_frame() {
        for call in [Call::Status, Call::Details] {
            let plain = ClientRequest { id: 7, timeout_ms: 0, call: call.clone() };
            let frames =
                [Codec::Binary.encode(&plain), Codec::Binary.encode(&JsonFrame::wrap(7, &call))];
            for frame in frames {
                let received = ReceivedCall::decode(Codec::Binary, &frame.into()).unwrap();
                assert_eq!(received.call.is_some(), received.is_json == (call == Call::Details));
            }
        }
    }
}
