//! `Buffer`: a stream that is still short, and so has no file of its own.
//!
//! It holds its bytes in memory while the budget of the store allows that. Otherwise it moves them to a
//! temporary file that the short streams of a store share (`state/short_streams.rs`). At its end:
//!
//! | the stream | becomes |
//! | --- | --- |
//! | fits into the budget, and was never spooled | a [`ShortStream`] in memory |
//! | otherwise, in the process with the lock | a closed file of its own, which a commit can copy or list |
//! | otherwise | extents of the spool, which the process sends with its commit |
//!
//! Invariant: a buffer holds at most [`UNRESERVED_BYTES_MAX`] outside the budget, and a finished stream none.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use pentad_core::stream_budget::Reservation;

use super::{FileWriter, Staged};
use crate::error::{Error, Result};
use crate::log::leadership::Permit;
use crate::state::short_streams::Extent;
use crate::state::size::space_wait::StreamWait;
use crate::state::store_state::StoreState;

/// A stream beyond the budget still collects this many bytes, so that a short write needs no system call.
const UNRESERVED_BYTES_MAX: usize = 8 << 10;

/// The beginning of a stream, and all that is needed to move it into a file.
pub(super) struct Buffer {
    /// The first bytes of the stream, if the budget had no room for them.
    spooled: Vec<Extent>,
    /// The bytes after `spooled`.
    bytes: Vec<u8>,
    /// The length of `spooled` and `bytes` together.
    length: usize,
    reservation: Reservation,
    state: Arc<StoreState>,
    /// The counter from which a file takes its segment id. `None` in a process without the lock, which can
    /// write only spools.
    next_segment: Option<Arc<AtomicU64>>,
    /// The right of this process to change the files of the store. It passes to the file.
    permit: Permit,
}

impl Buffer {
    pub(super) fn new(state: &Arc<StoreState>, next_segment: Option<Arc<AtomicU64>>, permit: Permit) -> Self {
        Self {
            spooled: Vec::new(),
            bytes: Vec::new(),
            length: 0,
            reservation: state.short_streams.budget.reservation(),
            state: Arc::clone(state),
            next_segment,
            permit,
        }
    }

    fn length_max(&self) -> usize {
        self.state.short_streams.length_max
    }

    pub(super) fn stays_short(&self, more_bytes: usize) -> bool {
        more_bytes <= self.length_max() - self.length
    }

    /// Whether the stream can take `more_bytes` and finish without the disk, unless another stream takes the
    /// memory first.
    pub(super) fn stays_in_memory(&self, more_bytes: usize) -> bool {
        self.stays_short(more_bytes)
            && self.spooled.is_empty()
            && self.reservation.has_room(self.length + more_bytes, self.length_max())
    }

    /// Makes room within the budget for the whole stream and `more_bytes`. Returns whether that has worked.
    fn reserve(&mut self, more_bytes: usize) -> bool {
        let (length, length_max) = (self.length + more_bytes, self.length_max());
        self.spooled.is_empty() && self.reservation.make_room(&mut self.bytes, length, length_max)
    }

    /// Appends bytes with which the stream [stays short](Self::stays_short).
    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        if self.reserve(bytes.len()) || self.bytes.len() + bytes.len() <= UNRESERVED_BYTES_MAX {
            self.bytes.extend_from_slice(bytes);
        } else {
            self.spool_memory()?;
            self.spool(bytes)?;
        }
        self.length += bytes.len();
        Ok(())
    }

    /// Moves the bytes in memory to the spool, and gives their memory back.
    fn spool_memory(&mut self) -> Result<()> {
        let bytes = std::mem::take(&mut self.bytes);
        self.spool(&bytes)?;
        // Another stream may allocate as soon as the budget has room, so the memory goes first.
        drop(bytes);
        self.reservation.release();
        Ok(())
    }

    fn spool(&mut self, bytes: &[u8]) -> Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let state = &self.state;
        // A forked child would write to the same offsets as its parent.
        state.lifecycle.check_process()?;
        let mut space_wait = StreamWait::default();
        if self.next_segment.is_some() {
            // As for a file of its own, the stream must leave the disk reserve whole.
            state.lifecycle.check_writable()?;
            space_wait = StreamWait::new(state);
            space_wait.repeat(|| state.log.reserve.check_space())?;
        }
        let extent =
            space_wait.repeat(|| state.short_streams.spool(&state.environment, &state.dir, bytes))?;
        self.spooled.push(extent);
        Ok(())
    }

    /// Creates the file of the stream, and writes the bytes so far into it.
    pub(super) fn move_to_file(&mut self) -> Result<Box<FileWriter>> {
        let mut file = match &self.next_segment {
            Some(next_segment) => {
                let permit = std::mem::take(&mut self.permit);
                FileWriter::create(&self.state, next_segment, permit, StreamWait::new(&self.state))?
            }
            None => FileWriter::spool(&self.state)?,
        };
        for extent in &self.spooled {
            let bytes = extent.read().map_err(|e| Error::io("read a stream in", &self.state.dir, &e))?;
            file.append(&bytes)?;
        }
        file.append(&self.bytes)?;
        Ok(Box::new(file))
    }

    pub(super) fn finish(mut self) -> Result<Staged> {
        if self.reserve(0) {
            let incarnation = self.state.log.identity.incarnation;
            let short = ShortStream { bytes: self.bytes, incarnation, _reservation: self.reservation };
            return Ok(Staged::Short(Arc::new(short)));
        }
        if self.next_segment.is_some() {
            return Ok(Staged::File(Arc::new(self.move_to_file()?.finish()?)));
        }
        self.spool_memory()?;
        Ok(Staged::Spooled(self.spooled.into()))
    }
}

/// A finished stream in memory.
pub(crate) struct ShortStream {
    pub(crate) bytes: Vec<u8>,
    /// Identifies the store that the value was written to.
    pub(super) incarnation: [u8; 16],
    _reservation: Reservation,
}

impl fmt::Debug for ShortStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShortStream").field("length", &self.bytes.len()).finish_non_exhaustive()
    }
}
