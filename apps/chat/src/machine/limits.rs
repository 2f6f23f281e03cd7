//! Limits on rooms and commands.

/// Maximum length of the name of a room, in bytes.
pub const NAME_MAX: usize = 64;

/// Maximum number of rooms. Together with `ROOM_BYTES_MAX` it limits the size of the
/// state.
pub const ROOMS_MAX: usize = 64;

/// Maximum number of private rooms. Other clients cannot delete them, so they get only a part of
/// [`ROOMS_MAX`].
pub const PRIVATE_ROOMS_MAX: usize = 32;

/// Maximum number of private rooms that one identity has created.
pub const ROOMS_PER_CREATOR_MAX: usize = 8;

/// Maximum number of deleted rooms that keep their last id. Beyond it, the one with the lowest id
/// is forgotten. Old slots replay with this number, so it cannot change. Every new room then
/// begins above the ids of all forgotten rooms, and readers see the skipped ids as deleted.
pub(crate) const DELETED_ROOMS_MAX: usize = 1_000;

/// Maximum length of a name that an author has chosen, in bytes.
pub const AUTHOR_MAX: usize = 32;

/// Maximum number of messages in one command.
pub const LINES_MAX: usize = 1_000;
