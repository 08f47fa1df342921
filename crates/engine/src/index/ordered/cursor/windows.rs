//! Lets a cursor read the runs of a checkpoint before they are loaded, so that a short scan verifies only its own records.
//!
//! The cursor divides its range into *windows*, at the fences of the unverified runs. It verifies the records of a window,
//! reads them like any range, and then opens the next window. The windows grow, because a long scan tends to go on.
//!
//! Invariant: the cursor yields no record of a window with damage. It loads the runs instead, which replaces the damaged
//! ones, and reports that it is stale.

use std::ops::Bound;

use super::{Cursor, Slices, Stale};
use crate::format::keyspace::{Bounds as OwnedBounds, borrowed};
use crate::index::ordered::list::RunList;
use crate::index::ordered::merge::{Direction, Slice};
use crate::index::ordered::run::{Bounds, Keys, Sources, Target, is_long};

/// A window has at most this many stripes of a run, about 100 KiB with short keys.
const STRIPES_MAX: usize = 64;
/// Each window has the stripes of the previous one, and that number divided by this one more. A steeper growth would
/// verify many records that a scan with a limit never reads.
const GROWTH_DIVISOR: usize = 2;

/// The parts of the records that the user of a cursor reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    Records,
    Pointers,
}

/// The part of a range that follows the open window.
#[derive(Debug)]
pub(super) struct Windows {
    bounds: OwnedBounds,
    /// The next window has at most this many stripes of each run.
    stripes: usize,
    /// The number of windows so far.
    count: usize,
}

impl Windows {
    /// The key at which the next window ends; `None` if that window is the last.
    fn next_cut(&self, sources: &Sources, direction: Direction) -> Option<Vec<u8>> {
        let [lower, upper] = Target::of(borrowed(&self.bounds)).map(|target| target.map(|target| target.key));
        let (from, to) = if direction == Direction::Forward { (lower, upper) } else { (upper, lower) };
        let fences = sources.runs.iter().filter_map(|run| match direction {
            Direction::Forward => run.fence_after(from, self.stripes),
            Direction::Backward => run.fence_before(from, self.stripes),
        });
        let nearest = fences.min_by(|one, other| direction.order(one.cmp(other)))?;
        let is_inside = to.is_none_or(|to| direction.order(nearest[..].cmp(to)).is_lt());
        is_inside.then_some(nearest)
    }

    /// Removes and returns the window that ends at `cut`.
    fn take_until(&mut self, cut: Vec<u8>, direction: Direction) -> OwnedBounds {
        self.count += 1;
        // A short list often crosses one fence.
        if self.count > 1 {
            self.stripes = STRIPES_MAX.min(self.stripes + self.stripes.div_ceil(GROWTH_DIVISOR));
        }
        let (lower, upper) = &mut self.bounds;
        let before_cut = Bound::Excluded(cut.clone());
        let from_cut = Bound::Included(cut);
        match direction {
            Direction::Forward => (std::mem::replace(lower, from_cut), before_cut),
            Direction::Backward => (from_cut, std::mem::replace(upper, before_cut)),
        }
    }
}

impl RunList {
    /// Opens a cursor that leaves the deferred runs unloaded. No bound may be long. Returns `None` if the caller should
    /// load the runs.
    #[cold]
    pub(super) fn cursor_in_windows(
        &self,
        keys: &dyn Keys,
        bounds: Bounds<'_>,
        direction: Direction,
    ) -> Option<Cursor> {
        let sources = self.unverified_sources(bounds)?;
        let (lower, upper) = bounds;
        let bounds = (lower.map(<[u8]>::to_vec), upper.map(<[u8]>::to_vec));
        let mut cursor = Cursor {
            seeks: sources.runs.len(),
            sources,
            direction,
            versions: Slice::default(),
            streak: Slice::default(),
            merge: None,
            windows: Some(Box::new(Windows { bounds, stripes: 1, count: 0 })),
        };
        cursor.open_window(self, keys, Reads::Records).ok()?;
        Some(cursor)
    }
}

impl Cursor {
    /// Verifies the next window, and begins to read it.
    #[cold]
    pub(super) fn open_window(&mut self, runs: &RunList, keys: &dyn Keys, reads: Reads) -> Result<(), Stale> {
        let Some(windows) = self.windows.take() else { return Ok(()) };
        let window = match windows.next_cut(&self.sources, self.direction) {
            None => windows.bounds,
            // A fence has only the beginning of a long key, so no window can end exactly there.
            Some(cut) if is_long(&cut) => {
                runs.load_deferred();
                return Err(Stale);
            }
            Some(cut) => self.windows.insert(windows).take_until(cut, self.direction),
        };
        let bounds = borrowed(&window);
        let mut slices =
            Slices::new(self.sources.buffer.as_ref().map_or(0..0, |buffer| buffer.range(bounds)));
        for (source, run) in self.sources.numbered_runs() {
            if bounds.0 == Bound::Unbounded {
                // No seek leads there, but the search for the upper bound begins at the first record.
                run.verify(&(0..1));
            }
            slices.push(Slice { source, records: run.range(bounds, keys) });
        }
        // A merge compares the keys of its sources.
        let reads_keys = reads == Reads::Records || !slices.older.is_empty();
        for Slice { source, records } in [&slices.newest].into_iter().chain(&slices.older) {
            // The source 0 is the buffer.
            let Some(position) = source.checked_sub(1) else { continue };
            let run = &self.sources.runs[position];
            if reads_keys { run.verify(records) } else { run.verify_pointers(records) }
        }
        if self.sources.runs.iter().any(|run| run.has_met_damage()) {
            runs.load_deferred();
            return Err(Stale);
        }
        (self.streak, self.merge) = slices.start_reading(bounds, self.direction);
        Ok(())
    }
}
