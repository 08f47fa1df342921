//! Decides what survives a power cut: with random choices from a seed, or by asking the test about every
//! part.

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
    /// How far an extension from `from` to `to` got, if it did not survive completely.
    fn part_of(&mut self, from: u64, to: u64) -> u64;
    /// The contents of the never-written sector at `offset` of a file; `None` for zeros from here on.
    fn garbage(&mut self, offset: u64) -> Option<Vec<u8>>;
}

/// Asks the test.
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

    fn part_of(&mut self, from: u64, _to: u64) -> u64 {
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

/// Decides with a seed.
///
/// Each power cut first draws a profile, such as "almost nothing lost", "almost everything lost" or "an
/// exact prefix". Independent coins for every sector would hardly ever produce these extremes, which are the
/// most likely cases in reality.
pub(super) struct RandomPolicy<'a> {
    rng: Rng,
    sector_bytes: u64,
    data_per_mille: u64,
    length_per_mille: u64,
    name_per_mille: u64,
    /// Operations up to this one survive completely, later ones are lost, as on a disk that preserves the
    /// order.
    prefix: Option<u64>,
    shuffled: bool,
    unwritten: UnwrittenBlocks,
    garbage_sectors_left: u64,
    recycled: &'a [(u64, Vec<u8>)],
}

impl<'a> RandomPolicy<'a> {
    /// The choices of `seed` after `operations` operations. `recycled` has the pages of deleted files.
    pub(super) fn new(seed: u64, recycled: &'a [(u64, Vec<u8>)], operations: u64) -> Self {
        const CHANCES: [u64; 7] = [0, 30, 200, 500, 800, 970, 1000];
        let mut rng = Rng::new(seed);
        let near = rng.chance(500);
        Self {
            sector_bytes: if rng.chance(500) { 512 } else { 4096 },
            data_per_mille: CHANCES[rng.index(CHANCES.len())],
            length_per_mille: CHANCES[rng.index(CHANCES.len())],
            name_per_mille: CHANCES[rng.index(CHANCES.len())],
            // Unsynced operations are the latest ones, so the interesting points are near the end.
            prefix: rng.chance(250).then(|| operations.saturating_sub(rng.below(if near { 8 } else { 64 }))),
            shuffled: rng.chance(250),
            unwritten: match rng.below(4) {
                0 | 1 => UnwrittenBlocks::Zeros,
                2 => UnwrittenBlocks::Recycled,
                _ => UnwrittenBlocks::Noise,
            },
            garbage_sectors_left: 256,
            recycled,
            rng,
        }
    }
}

impl CrashPolicy for RandomPolicy<'_> {
    fn sector_bytes(&self) -> u64 {
        self.sector_bytes
    }

    fn keep(&mut self, part: &PendingPart) -> bool {
        if let Some(last) = self.prefix {
            return part.operation < last || (part.operation == last && self.rng.chance(500));
        }
        let per_mille = match part.part {
            Part::Data { .. } => self.data_per_mille,
            Part::Length { .. } => self.length_per_mille,
            Part::Name => self.name_per_mille,
        };
        self.rng.chance(per_mille)
    }

    fn order(&mut self, changes: &mut [&Pending]) {
        if self.shuffled {
            self.rng.shuffle(changes);
        }
    }

    fn part_of(&mut self, from: u64, to: u64) -> u64 {
        if self.rng.chance(500) {
            return from;
        }
        from + self.rng.below(to - from)
    }

    fn garbage(&mut self, offset: u64) -> Option<Vec<u8>> {
        self.garbage_sectors_left = self.garbage_sectors_left.checked_sub(1)?;
        let mut bytes = vec![0; size(self.sector_bytes)];
        match self.unwritten {
            UnwrittenBlocks::Zeros => return None,
            UnwrittenBlocks::Noise => self.rng.fill(&mut bytes),
            UnwrittenBlocks::Recycled => {
                let page = offset / PAGE * PAGE;
                let aligned: Vec<_> = self.recycled.iter().filter(|(at, _)| *at == page).collect();
                let (_, old) = if aligned.is_empty() {
                    self.recycled.get(self.rng.index(self.recycled.len()))?
                } else {
                    aligned[self.rng.index(aligned.len())]
                };
                let in_page = size(offset % PAGE);
                bytes.copy_from_slice(&old[in_page..in_page + size(self.sector_bytes)]);
            }
        }
        Some(bytes)
    }
}
