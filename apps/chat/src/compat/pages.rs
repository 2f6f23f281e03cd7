//! `tail` and `verify` of release 056cc99 fail at a gap in a page. Their limit marks their queries.

use crate::room::{Room, RoomPage, Span};

const CONSECUTIVE_LIMIT: u64 = 500;

/// [`Room::page`]. For these clients it ends before a gap, and the next page presents the gap as
/// deleted messages.
pub(crate) fn page(room: &Room, span: Span, limit: u64) -> RoomPage {
    let mut page = room.page(span, limit);
    if let (Span::After(after), CONSECUTIVE_LIMIT) = (span, limit)
        && let Some(start) = page.messages.first().map(|oldest| oldest.id)
    {
        let consecutive =
            page.messages.iter().zip(start..).take_while(|(message, id)| message.id == *id);
        page.messages.truncate(consecutive.count());
        if start - 1 > after {
            page.first = start;
        }
    }
    page
}

/// A limit that gives a page of the same size, which continues across a gap.
pub(crate) fn across_gaps(limit: u64) -> u64 {
    if limit == CONSECUTIVE_LIMIT { limit + 1 } else { limit }
}
