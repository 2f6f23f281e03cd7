//! Keeps the [note](SlotNote) and the [ledger](paxos_core::internal::DropLedger) of a [`DropGate`]
//! in the data directory.

use paxos_core::internal::{DropGate, FoundNote, GateDecision, GateOptions, Life, SlotNote};
use paxos_core::{Configurations, FrameworkVersion, Slot};

use super::disk::{Disk, DiskError};
use super::drop_files::{self, LEDGER, NEXT_LEDGER, NOTE, NOTE_BYTES, NoteFile};
use super::error::{LogError, OpenError};
use super::identity::replace_file;

/// A gate that stores each change before its caller can act on it.
///
/// Invariant: whenever a slot runs, the file has the present note, or does not exist.
#[derive(Debug)]
pub struct StoredGate {
    gate: DropGate,
    /// `None` if nothing is stored.
    disk: Option<Box<dyn Disk + Send>>,
    file: NoteFile,
    /// False while the disk has no space for the note.
    has_note: bool,
    /// True while it has none for the changed ledger.
    is_ledger_due: bool,
    was_closed: bool,
}

impl StoredGate {
    /// The gate of a starting node. Without a disk, it agrees to no drop.
    ///
    /// # Errors
    /// If the disk fails, or if the ledger is lost.
    pub fn open(
        disk: Option<Box<dyn Disk + Send>>,
        options: GateOptions,
    ) -> Result<Self, OpenError> {
        let Some(mut disk) = disk else {
            let options = GateOptions { consents: false, ..options };
            let found = FoundNote::Stale(SlotNote::FIRST);
            return Ok(Self::unstored(DropGate::new(options, found, Default::default())));
        };
        let mut stored = Self::read(&mut *disk, options)?;
        if stored.file.has_ledger {
            // The last run may have ended between the rename and its sync.
            disk.sync_dir().map_err(LogError::from)?;
        }
        stored.disk = Some(disk);
        match stored.store_ledger() {
            // No peer knows the new [hold](paxos_core::internal::SlotHold), and a corrected program
            // must be able to start.
            Err(error) if error.is_no_space() && options.consents => {
                return Self::open(stored.disk, GateOptions { consents: false, ..options });
            }
            outcome => outcome.and_then(|()| stored.sync_note()).map_err(LogError::from)?,
        }
        Ok(stored)
    }

    /// The gate of a stopped node. It writes nothing.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn read(disk: &mut dyn Disk, options: GateOptions) -> Result<Self, OpenError> {
        let cache_id = disk.cache_id();
        let file =
            read_if_present(disk, NOTE)?.and_then(|bytes| drop_files::decode::<NoteFile>(&bytes));
        let first_run = Life::of(options.incarnation).initial_incarnation() + 1;
        let found = match file {
            Some(file) if file.is_closed => FoundNote::Closed(file.note),
            Some(file) if cache_id.is_some() && file.cache_id == cache_id => {
                FoundNote::Interrupted(file.note)
            }
            Some(file) => FoundNote::Stale(file.note),
            None if options.incarnation == first_run => FoundNote::Closed(SlotNote::FIRST),
            None => FoundNote::Stale(SlotNote::FIRST),
        };
        let path = disk.path().join(LEDGER);
        let lost = |reason: &str| OpenError::DamagedIdentity { path, reason: reason.to_owned() };
        let ledger = match read_if_present(disk, LEDGER)? {
            Some(bytes) => {
                Some(drop_files::decode(&bytes).ok_or_else(|| lost("its checksum is wrong"))?)
            }
            None if file.is_some_and(|file| file.has_ledger) => return Err(lost("it is missing")),
            None => None,
        };
        let has_ledger = ledger.is_some();
        let mut stored = Self::unstored(DropGate::new(options, found, ledger.unwrap_or_default()));
        stored.file = NoteFile { cache_id, has_ledger, ..stored.file };
        stored.has_note = file.is_some();
        stored.was_closed = matches!(found, FoundNote::Closed(_));
        Ok(stored)
    }

    /// The gate, for calls that change nothing.
    pub fn gate(&self) -> &DropGate {
        &self.gate
    }

    /// Whether the last run has ended with a shutdown.
    pub(crate) fn was_closed(&self) -> bool {
        self.was_closed
    }

    /// Whether the disk has had no space for the changed ledger.
    pub fn lacks_space(&self) -> bool {
        self.is_ledger_due
    }

    /// [`DropGate::admit`]. The replica also waits while the disk has no space for the ledger.
    ///
    /// # Errors
    /// As for [`update`](Self::update).
    pub fn admit(
        &mut self,
        slot: Slot,
        framework: FrameworkVersion,
        configurations: &Configurations,
    ) -> Result<GateDecision, DiskError> {
        let decision = self.update(|gate| gate.admit(slot, framework, configurations))?;
        Ok(if self.is_ledger_due { GateDecision::Wait } else { decision })
    }

    /// Makes any other call to the gate, and stores what has changed.
    ///
    /// # Errors
    /// Disk errors. The node must stop, and must not reveal the slot that it runs.
    pub fn update<T>(&mut self, call: impl FnOnce(&mut DropGate) -> T) -> Result<T, DiskError> {
        let result = call(&mut self.gate);
        let written = self.file;
        match self.store_ledger() {
            // [Holds](paxos_core::internal::SlotHold) begin only at a start. Later changes are
            // facts that a restart can learn again.
            Err(error) if error.is_no_space() => return Ok(result),
            outcome => outcome?,
        }
        self.file.note = self.gate.note();
        if self.file != written
            && self.has_note
            && let Some(disk) = &mut self.disk
        {
            let outcome = disk.write_at(NOTE, 0, &drop_files::encode_note(&self.file));
            self.remove_note_if_full(outcome)?;
        }
        Ok(result)
    }

    /// Creates the note again if the disk had no space for it. Call it once a second.
    ///
    /// # Errors
    /// Disk errors.
    pub fn maintain(&mut self) -> Result<(), DiskError> {
        let is_full = || self.disk.as_ref().is_some_and(|disk| disk.free_bytes() == Some(0));
        if self.has_note || is_full() { Ok(()) } else { self.sync_note() }
    }

    /// Lets the note outlive a reboot. The replica must run no further slot.
    ///
    /// # Errors
    /// Disk errors.
    pub fn close(&mut self) -> Result<(), DiskError> {
        self.file.is_closed = true;
        self.sync_note()
    }

    fn unstored(gate: DropGate) -> Self {
        let file =
            NoteFile { note: gate.note(), is_closed: false, cache_id: None, has_ledger: false };
        StoredGate {
            gate,
            disk: None,
            file,
            has_note: false,
            is_ledger_due: false,
            was_closed: false,
        }
    }

    fn store_ledger(&mut self) -> Result<(), DiskError> {
        self.is_ledger_due |= self.gate.take_changed();
        if self.is_ledger_due
            && let Some(disk) = &mut self.disk
        {
            let bytes = drop_files::encode(self.gate.ledger());
            replace_file(&mut **disk, NEXT_LEDGER, LEDGER, &bytes)?;
            self.file.has_ledger = true;
        }
        self.is_ledger_due = false;
        Ok(())
    }

    fn sync_note(&mut self) -> Result<(), DiskError> {
        let Some(disk) = &mut self.disk else { return Ok(()) };
        let is_new = !std::mem::replace(&mut self.has_note, true);
        let mut write = || {
            if is_new {
                disk.create(NOTE, NOTE_BYTES as u64)?;
                disk.sync_dir()?;
            }
            disk.write_at(NOTE, 0, &drop_files::encode_note(&self.file))?;
            disk.sync(NOTE)
        };
        let outcome = write();
        self.remove_note_if_full(outcome)
    }

    /// A node with a full disk continues. Its next start finds no note, and so trusts none.
    fn remove_note_if_full(&mut self, outcome: Result<(), DiskError>) -> Result<(), DiskError> {
        match (outcome, &mut self.disk) {
            (Err(error), Some(disk)) if error.is_no_space() => {
                self.has_note = false;
                match disk.remove(NOTE) {
                    Err(error) if !error.is_not_found() => Err(error),
                    _ => disk.sync_dir(),
                }
            }
            (outcome, _) => outcome,
        }
    }
}

/// Makes the note of a stopped node blame no command. The next run then watches its first new slot
/// again. This is always safe, because it only prevents a [hold](paxos_core::internal::SlotHold).
pub(crate) fn clear_blame(disk: &mut dyn Disk) -> Result<(), OpenError> {
    let stored = read_if_present(disk, NOTE)?.and_then(|bytes| drop_files::decode(&bytes));
    let Some(mut file): Option<NoteFile> = stored else { return Ok(()) };
    file.note.running = None;
    Ok(disk.write_at(NOTE, 0, &drop_files::encode_note(&file)).map_err(LogError::from)?)
}

fn read_if_present(disk: &mut dyn Disk, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
    match disk.read(name) {
        Err(error) if error.is_not_found() => Ok(None),
        read => read.map(Some),
    }
}
