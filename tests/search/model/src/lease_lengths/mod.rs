//! A search for changes of the length of leases, with the production proposers and acceptors.
//!
//! The log is replaced by its worst case: in each round, a leader asks for any length. Reading
//! order: this file, `nodes.rs`, `search.rs`.
//!
//! No leader may read by its lease once a higher ballot is elected. This excludes two leases at
//! once, and also covers a successor without leases.
//!
//! The first proposer leads, and the others campaign. Requests arrive late, repeatedly or never. An
//! answer arrives at once or is lost, except in `lease-late`. The write of a length and
//! `LeaseStored` are separate steps, and an acceptor can restart before either. A single acceptor
//! stands for the one that two quorums share. A history lasts as long as the longest lease.

mod nodes;
mod search;

use LengthGoal::{
    Disagreement, Echo, LongerLease, RestartAfterWrite, RestartBeforeWrite, StoresShorter,
    StoresZero, Succession,
};

/// The bounds of a search. Lengths and times are in ticks of the clock.
#[derive(Clone, Copy, Debug)]
pub struct LeaseLengths {
    /// The name for the program `model`.
    pub name: &'static str,
    /// The length in the membership.
    pub initial: u8,
    /// The lengths that a round can ask for.
    pub lengths: &'static [u8],
    /// The number of rounds of each proposer, in the order of their ballots. The first one leads at
    /// the start, and the others campaign.
    pub rounds: &'static [u8],
    /// The sizes of a phase 1 and a phase 2 quorum. They share exactly one acceptor.
    pub quorums: (u64, u64),
    /// The duration of a history.
    pub ticks: u8,
    /// The number of acceptor restarts.
    pub restarts: u8,
    /// Whether the first acceptor runs framework version 1 until it restarts.
    pub has_old_acceptor: bool,
    /// Whether answers can be late and repeated. If not, each arrives at once or is lost.
    pub has_late_answers: bool,
    /// What the search must reach. Otherwise it proves nothing.
    pub goals: &'static [LengthGoal],
}

/// A situation that a search must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LengthGoal {
    /// A leader holds a lease beyond the initial length.
    LongerLease,
    /// An acceptor replaces its stored length by a shorter one.
    StoresShorter,
    /// An acceptor stores the length zero.
    StoresZero,
    /// An acceptor restarts before a requested length is on its disk.
    RestartBeforeWrite,
    /// An acceptor restarts after that, but before `LeaseStored`.
    RestartAfterWrite,
    /// An acceptor of version 1 grants the initial length to a round that names another.
    Echo,
    /// Two leaders have asked for different lengths.
    Disagreement,
    /// A successor is elected after the first leader has held a lease.
    Succession,
}

/// A bug to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LengthBug {
    /// An acceptor grants a longer length before it is on the disk.
    GrantsBeforeStore,
    /// An acceptor stores a shorter length while a longer grant lasts.
    StoresShorterEarly,
    /// An acceptor stores a shorter length while a grant from before its restart may last.
    StoresShorterWhileSilent,
    /// An acceptor still grants the longer length while it stores a shorter one.
    GrantsLongerWhileStoring,
    /// A shorter grant ends an earlier, longer one.
    ShorterGrantEndsLonger,
    /// A restarted acceptor is silent for the initial length instead of the stored one.
    RestartsWithInitialLength,
    /// A leader takes the echo of an acceptor of version 1 for a grant of the named length.
    TrustsEcho,
}

impl LeaseLengths {
    /// The lease grows and shrinks, and the acceptor restarts twice.
    pub const RESTARTS: Self = LeaseLengths {
        name: "lease-restarts",
        initial: 1,
        lengths: &[1, 2],
        rounds: &[2, 0],
        quorums: (1, 1),
        ticks: 2,
        restarts: 2,
        has_old_acceptor: false,
        has_late_answers: false,
        goals: &[LongerLease, StoresShorter, RestartBeforeWrite, RestartAfterWrite, Succession],
    };

    /// The acceptor runs version 1, and is upgraded.
    pub const ECHO: Self = LeaseLengths {
        name: "lease-echo",
        restarts: 1,
        has_old_acceptor: true,
        goals: &[Echo, LongerLease, Succession],
        ..Self::RESTARTS
    };

    const LENGTHS: Self = LeaseLengths {
        name: "lease-lengths",
        initial: 2,
        lengths: &[0, 1, 2, 3],
        ticks: 3,
        restarts: 1,
        goals: &[LongerLease, StoresZero, RestartBeforeWrite, RestartAfterWrite, Succession],
        ..Self::RESTARTS
    };

    const RIVALS: Self = LeaseLengths {
        name: "lease-rivals",
        lengths: &[0, 1, 2],
        rounds: &[1, 1, 0],
        restarts: 1,
        goals: &[Disagreement, LongerLease, StoresZero, Succession],
        ..Self::RESTARTS
    };

    const LATE: Self =
        LeaseLengths { name: "lease-late", restarts: 1, has_late_answers: true, ..Self::RESTARTS };

    const MIXED: Self =
        LeaseLengths { name: "lease-mixed", rounds: &[1, 0], quorums: (1, 2), ..Self::ECHO };

    /// The searches of every commit.
    pub fn standard() -> Vec<Self> {
        let none =
            Self { name: "lease-none", initial: 0, lengths: &[0, 1, 2], ticks: 2, ..Self::LENGTHS };
        vec![Self::RESTARTS, Self::LENGTHS, none, Self::RIVALS, Self::LATE, Self::ECHO, Self::MIXED]
    }

    /// Searches that take too long for every commit.
    pub fn large() -> Vec<Self> {
        vec![
            Self { name: "lease-rounds-3", lengths: &[0, 1, 2], rounds: &[3, 0], ..Self::RESTARTS },
            Self { name: "lease-rivals-2", rounds: &[1, 1], quorums: (1, 2), ..Self::RIVALS },
            Self { name: "lease-majority", quorums: (2, 2), ..Self::MIXED },
        ]
    }

    /// The number of acceptors.
    pub fn acceptors(&self) -> u64 {
        self.quorums.0 + self.quorums.1 - 1
    }
}

impl LengthGoal {
    fn name(self) -> &'static str {
        match self {
            LongerLease => "a lease beyond the initial length",
            StoresShorter => "a shorter length is stored",
            StoresZero => "the length zero is stored",
            RestartBeforeWrite => "a restart before a length is written",
            RestartAfterWrite => "a restart before a written length is reported",
            Echo => "an echo of a named length",
            Disagreement => "two leaders ask for different lengths",
            Succession => "a successor follows a leader with a lease",
        }
    }
}

impl LengthBug {
    /// All bugs.
    pub const ALL: [Self; 7] = [
        Self::GrantsBeforeStore,
        Self::StoresShorterEarly,
        Self::StoresShorterWhileSilent,
        Self::GrantsLongerWhileStoring,
        Self::ShorterGrantEndsLonger,
        Self::RestartsWithInitialLength,
        Self::TrustsEcho,
    ];

    /// The search that must find this bug.
    pub fn bounds(self) -> LeaseLengths {
        if self == Self::TrustsEcho { LeaseLengths::ECHO } else { LeaseLengths::RESTARTS }
    }
}
