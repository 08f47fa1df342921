//! Reads a run of a sort back, entry by entry.
//!
//! Invariant: an entry is returned only after its frame and its value were verified, because the copy gets
//! checksums of its own.

use super::output::{MovedEntry, Origin, Output};
use super::source::frames_of;
use crate::error::{Error, Result};
use crate::format::frame;
use crate::index::{Name, Space, Spelled};
use crate::log::frame_writer::Draft;
use crate::log::resume::draft_of;
use crate::log::scan::{Depth, Verdict};
use crate::store::core::Core;

/// Bytes that the system is asked for at the start of a frame: about that frame and the next one.
const FETCH_BYTES: u64 = 96 << 10;

/// A position in a finished output.
#[derive(Debug)]
pub(super) struct SortedRun<'a> {
    core: &'a Core,
    run: &'a Output<'a>,
    left: std::slice::Iter<'a, MovedEntry>,
    /// How many entries of the verified frame are left.
    verified: u32,
    current: Option<(Draft, Origin)>,
}

impl<'a> SortedRun<'a> {
    /// The position before the first entry. Every entry of `run` must have an origin with an address.
    pub(super) fn new(core: &'a Core, run: &'a Output<'a>) -> Self {
        Self { core, run, left: run.moved.iter(), verified: 0, current: None }
    }

    /// Goes to the next entry, writes its key to `key`, and returns its space; `None` at the end.
    pub(super) fn advance(&mut self, key: &mut Vec<u8>) -> Result<Option<Space>> {
        let Some(entry) = self.left.next() else { return Ok(None) };
        let (segment, offset) = entry.place(self.run);
        let damaged = || Error::damaged(&segment.path, offset, "a run of a sort cannot be read back");
        let map = segment.kept_map().ok_or_else(damaged)?;
        if self.verified == 0 {
            let start = offset - frame::LENGTH;
            map.fetch(start, FETCH_BYTES);
            let verdict = frames_of(self.core, segment, map).judge(start, Depth::Payloads);
            let Verdict::Whole(header) = verdict.map_err(|e| Error::io("read", &segment.path, &e))? else {
                return Err(damaged());
            };
            self.verified = header.entries;
        }
        self.verified -= 1;
        let (head, layout) =
            segment.head_at(map, offset, self.core.identity.alignment.bytes()).ok_or_else(damaged)?;
        let mut spelled = Spelled::default();
        let (space, name) = Name::spell(head.subject, &mut spelled);
        name.clone_into(key);
        let origin = if entry.hides() { Origin::Hiding(entry.from()) } else { Origin::Held(entry.from()) };
        self.current = Some((draft_of(&head, &layout, map), origin));
        Ok(Some(space))
    }

    /// Takes the current entry, with its address in the inputs of the sort.
    pub(super) fn take(&mut self) -> (Draft, Origin) {
        self.current.take().expect("each entry is taken once")
    }
}
