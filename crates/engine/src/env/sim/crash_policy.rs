//! Decides which unsynced changes survive a power cut of the simulated disk.
//!
//! The computation of a crash splits the unsynced changes into parts: the bytes of a write within one sector,
//! a new length, or a change of a name. It asks a [`CrashPolicy`] about each part. [`ExactPolicy`] passes the
//! question on to the test, and [`RandomPolicy`] answers from a seed.
//!
//! A policy can also add three kinds of damage, which only `RandomPolicy` does. The changes of a file may
//! reach the medium in another order. A file may have grown only a part of the way. And a sector that no
//! surviving write has reached may show *garbage*: the earlier contents of its block, instead of zeros.

use std::cmp::Ordering;

use super::content::{PAGE, size};
use super::crash::{Part, PendingPart};
use super::file::Pending;
use super::random::Rng;

/// The decisions about one power cut.
pub(super) trait CrashPolicy {
    /// The unit in which data survives, in bytes.
    fn sector_bytes(&self) -> u64;
    /// Whether a part survives.
    fn keep(&mut self, part: &PendingPart) -> bool;
    /// Arranges the changes of a file in the order in which they reach the medium.
    fn order(&mut self, changes: &mut [&Pending]);
    /// The length of a file whose growth from `from` to `to` bytes did not survive completely.
    fn partial_length(&mut self, from: u64, to: u64) -> u64;
    /// The contents of the never-written sector at `offset` of a file. `None` leaves this sector and the
    /// later never-written sectors of the file zero.
    fn garbage(&mut self, offset: u64) -> Option<Vec<u8>>;
}

/// Asks the test about each part, and adds no other damage: no reordering, no partial growth, no garbage.
pub(super) struct ExactPolicy<'a> {
    sector_bytes: u64,
    keep: &'a mut dyn FnMut(&PendingPart) -> bool,
}

impl<'a> ExactPolicy<'a> {
    pub(super) fn new(sector_bytes: u64, keep: &'a mut dyn FnMut(&PendingPart) -> bool) -> Self {
        Self { sector_bytes, keep }
    }
}

impl CrashPolicy for ExactPolicy<'_> {
    fn sector_bytes(&self) -> u64 {
        self.sector_bytes
    }

    fn keep(&mut self, part: &PendingPart) -> bool {
        (self.keep)(part)
    }

    fn order(&mut self, _changes: &mut [&Pending]) {}

    fn partial_length(&mut self, from: u64, _to: u64) -> u64 {
        from
    }

    fn garbage(&mut self, _offset: u64) -> Option<Vec<u8>> {
        None
    }
}

/// The contents of never-written blocks.
#[derive(Clone, Copy)]
enum UnwrittenBlocks {
    Zeros,
    /// Pages of deleted files, at their former offset if possible.
    Recycled,
    Noise,
}

/// One half, as a chance per mille.
const HALF: u64 = 500;
/// One quarter, as a chance per mille.
const QUARTER: u64 = 250;
/// The chances per mille from which a profile draws the survival rate of each kind of part.
const SURVIVAL_CHANCES: [u64; 7] = [0, 30, 200, 500, 800, 970, 1000];
/// The most sectors that one power cut fills with garbage.
const GARBAGE_SECTORS_MAX: u64 = 256;

/// Decides with a seed.
///
/// Each power cut first draws a profile, such as "almost nothing lost", "almost everything lost" or "an
/// exact prefix". Independent coins for every sector would hardly ever produce these extremes, which are the
/// most likely cases in reality.
pub(super) struct RandomPolicy<'a> {
    rng: Rng,
    sector_bytes: u64,
    /// The chance that a sector of a write survives.
    data_per_mille: u64,
    /// The chance that a new length survives.
    length_per_mille: u64,
    /// The chance that a change of a name survives.
    name_per_mille: u64,
    /// If set, this replaces the three chances, as on a disk that preserves the order: the operations before
    /// this number survive, later ones are lost, and each part of the operation itself has an even chance.
    interrupted_operation: Option<u64>,
    /// Whether the changes of a file reach the medium in a random order.
    is_shuffled: bool,
    unwritten: UnwrittenBlocks,
    garbage_sectors_left: u64,
    /// The pages of deleted files, each with its offset in its file.
    recycled: &'a [(u64, Vec<u8>)],
}

impl<'a> RandomPolicy<'a> {
    /// Draws the profile of `seed`, for a disk that has performed `operations` operations. `recycled` has the
    /// pages of deleted files.
    pub(super) fn new(seed: u64, recycled: &'a [(u64, Vec<u8>)], operations: u64) -> Self {
        let mut rng = Rng::new(seed);
        // `interrupted_operation` is drawn from this many of the last operations. The earlier operations are
        // mostly synced, so an interruption there would nearly always lose everything that is pending.
        let latest_operations = if rng.chance(HALF) { 8 } else { 64 };
        Self {
            sector_bytes: if rng.chance(HALF) { 512 } else { 4096 },
            data_per_mille: SURVIVAL_CHANCES[rng.index(SURVIVAL_CHANCES.len())],
            length_per_mille: SURVIVAL_CHANCES[rng.index(SURVIVAL_CHANCES.len())],
            name_per_mille: SURVIVAL_CHANCES[rng.index(SURVIVAL_CHANCES.len())],
            interrupted_operation: if rng.chance(QUARTER) {
                Some(operations.saturating_sub(rng.below(latest_operations)))
            } else {
                None
            },
            is_shuffled: rng.chance(QUARTER),
            unwritten: match rng.below(4) {
                0 | 1 => UnwrittenBlocks::Zeros,
                2 => UnwrittenBlocks::Recycled,
                _ => UnwrittenBlocks::Noise,
            },
            garbage_sectors_left: GARBAGE_SECTORS_MAX,
            recycled,
            rng,
        }
    }

    /// Draws a page of a deleted file, if possible one that was at `page_offset` in its file. Returns `None`
    /// if there are no such pages at any offset.
    fn draw_recycled_page(&mut self, page_offset: u64) -> Option<&'a [u8]> {
        let recycled = self.recycled;
        let at_same_offset: Vec<_> = recycled.iter().filter(|(offset, _)| *offset == page_offset).collect();
        let (_, page) = if at_same_offset.is_empty() {
            recycled.get(self.rng.index(recycled.len()))?
        } else {
            at_same_offset[self.rng.index(at_same_offset.len())]
        };
        Some(page.as_slice())
    }
}

impl CrashPolicy for RandomPolicy<'_> {
    fn sector_bytes(&self) -> u64 {
        self.sector_bytes
    }

    fn keep(&mut self, part: &PendingPart) -> bool {
        if let Some(interrupted) = self.interrupted_operation {
            return match part.operation.cmp(&interrupted) {
                Ordering::Less => true,
                Ordering::Equal => self.rng.chance(HALF),
                Ordering::Greater => false,
            };
        }
        let per_mille = match part.part {
            Part::Data { .. } => self.data_per_mille,
            Part::Length { .. } => self.length_per_mille,
            Part::Name => self.name_per_mille,
        };
        self.rng.chance(per_mille)
    }

    fn order(&mut self, changes: &mut [&Pending]) {
        if self.is_shuffled {
            self.rng.shuffle(changes);
        }
    }

    fn partial_length(&mut self, from: u64, to: u64) -> u64 {
        if self.rng.chance(HALF) {
            return from;
        }
        from + self.rng.below(to - from)
    }

    fn garbage(&mut self, offset: u64) -> Option<Vec<u8>> {
        if self.garbage_sectors_left == 0 {
            return None;
        }
        self.garbage_sectors_left -= 1;
        let mut bytes = vec![0; size(self.sector_bytes)];
        match self.unwritten {
            UnwrittenBlocks::Zeros => return None,
            UnwrittenBlocks::Noise => self.rng.fill(&mut bytes),
            UnwrittenBlocks::Recycled => {
                let in_page = offset % PAGE;
                let page = self.draw_recycled_page(offset - in_page)?;
                bytes.copy_from_slice(&page[size(in_page)..][..size(self.sector_bytes)]);
            }
        }
        Some(bytes)
    }
}
