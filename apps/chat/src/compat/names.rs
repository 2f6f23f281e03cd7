//! Deprecated names. `docs/reference/first-release.md` lists the edits for release 24bdc03.
//!
//! The root of the crate re-exports these names, and a module `x` re-exports `in_x`.

#![allow(deprecated, missing_docs, reason = "each old name refers to a documented one")]

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use paxos_app::timeline::Timeline;
use paxos_core::{NodeId, Slot};
use paxos_net::{ClientConfig, ClientError};

use crate::ChatMessage;
use crate::cursor::{Cursor, RoomUpdate};
use crate::load::Followers;
use crate::room::{PAGE_MESSAGES_MAX, Span};

pub use crate::{ChatError as Refusal, ChatEvent as Happening};

#[deprecated(note = "use `ChatMessage`")]
pub type Message = crate::ChatMessage;

#[deprecated(note = "use `RoomPage`")]
pub type Page = crate::RoomPage;

#[deprecated(note = "use `MessageIds`")]
pub type Said = crate::MessageIds;

pub(crate) mod in_cursor {
    pub use crate::cursor::RoomUpdate as News;
}

pub(crate) mod in_follower {
    use paxos_actors::client::ReadLevel;
    use paxos_net::client::{Client, ClientError, Read};

    use crate::cursor::Cursor;
    pub use crate::follower::FollowerEvent as Heard;

    #[deprecated(note = "use `read_page`; its page begins one message earlier")]
    pub async fn read(
        client: &Client,
        room: &str,
        cursor: &Cursor,
    ) -> Result<Read<crate::RoomPage>, ClientError> {
        client.read_from(cursor.next_slot());
        crate::client::history(client, room, cursor.wants(), ReadLevel::Stale).await
    }
}

pub(crate) mod in_load {
    #[deprecated]
    pub mod audience {
        #[deprecated(note = "use `load::Followers`")]
        pub type Audience = crate::load::Followers;
    }

    #[deprecated]
    pub mod speakers {
        #[deprecated(note = "use `load::Writers`")]
        pub type Speakers = crate::load::Writers;

        #[deprecated(note = "use `load::WriterResults`")]
        pub type Told = crate::load::WriterResults;
    }

    #[deprecated]
    pub mod verdict {
        #[deprecated(note = "use `load::DeliveryCheck`")]
        pub type Verdict = crate::load::DeliveryCheck;
    }
}

pub(crate) mod in_machine {
    pub use crate::{ChatError as Refusal, ChatEvent as Happening, Said};

    #[deprecated(note = "use `machine::RoomSummary`")]
    pub type Summary = crate::machine::RoomSummary;
}

pub(crate) mod in_message {
    pub use crate::Message;
}

pub(crate) mod in_room {
    pub use crate::Page;
}

impl Cursor {
    #[deprecated(note = "use `next_page`, which begins one message earlier")]
    pub fn wants(&self) -> (Span, u64) {
        (Span::After(self.next() - 1), PAGE_MESSAGES_MAX as u64)
    }

    #[deprecated(note = "use `next_slot`, which is 1 higher")]
    pub fn seen(&self) -> Slot {
        Slot(self.next_slot().0.saturating_sub(1))
    }

    #[deprecated(note = "use `receive`")]
    pub fn told(&mut self, slot: Slot, message: ChatMessage, updates: &mut VecDeque<RoomUpdate>) {
        self.receive(slot, message, updates);
    }
}

impl Followers {
    #[deprecated(note = "use `start`")]
    pub fn gather(
        config: &ClientConfig,
        nodes: &BTreeSet<NodeId>,
        room: &str,
        timeline: &Timeline,
    ) -> Result<Self, ClientError> {
        Self::start(config, nodes, room, timeline)
    }

    #[deprecated(note = "use `finish`")]
    pub async fn hear_out(
        self,
        last: u64,
        limit: Duration,
    ) -> anyhow::Result<Vec<Vec<ChatMessage>>> {
        self.finish(last, limit).await
    }
}
