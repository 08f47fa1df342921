//! The scrub: an open store slowly verifies itself, to find corruption while good copies still exist
//! elsewhere. The store's maintenance calls [`Scrub::run`], and its statistics call [`Scrub::stats`].
//!
//! A *pass* reads the store once, and a *finding* is one damaged place. At most one pass begins per hour:
//!
//! 1. The pass verifies the identity file, the catalog and the checkpoints.
//! 2. It verifies the segments in order of their ids. It skips segments that compaction has removed, and
//!    leaves segments that are newer than the pass to the next pass.
//! 3. It ends with a warning if the store has findings.
//!
//! Invariants: the scrub writes nothing, and reads no faster than the option allows. It blocks commits only
//! while it copies the catalog. A finding remains until its segment is read again or removed.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use pentad_core::reports::Damage;

use super::verifier::{Verifier, VerifyInput};
use super::verify::metadata_damage;
use crate::env::lock::{Mutex, MutexGuard};
use crate::format::catalog::SegmentDescription;
use crate::log::frame_reader::ReadThrottle;
use crate::log::segment::Segment;
use crate::numbers::{SegmentId, Timestamp};
use crate::options::Warning;
use crate::progress::Wait;
use crate::state::store_state::StoreState;

/// The most findings that are kept with file, offset and key. Further ones are only counted.
const FINDINGS_MAX: usize = 100;
/// The least time between the beginnings of two passes.
const PASS_INTERVAL: Duration = Duration::from_hours(1);
/// The bounds for the size of one read.
const READ_BYTES_MIN: u64 = 4096;
const READ_BYTES_MAX: u64 = 256 << 10;
/// Within those bounds, the bytes of one second are split into this many reads.
const READS_PER_SECOND: u64 = 4;
const NANOSECONDS_PER_SECOND: u128 = 1_000_000_000;

/// Progress and findings of the scrub; see [`Options::scrub`](crate::Options::scrub).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubStats {
    /// The limit on its speed, in bytes per second.
    pub bytes_per_second: u64,
    /// Bytes that the current pass has read, or the last one if none is running.
    pub done_bytes: u64,
    /// Bytes that this pass had to read when it began.
    pub total_bytes: u64,
    /// Finished passes since the store was opened.
    pub passes: u64,
    /// The store time at which the last pass finished.
    pub last_pass: Option<Timestamp>,
    /// Number of damaged places in files that still exist.
    pub found: u64,
    /// The first 100 damaged places.
    pub findings: Vec<Damage>,
}

#[derive(Debug)]
pub(crate) struct Scrub {
    state: Arc<StoreState>,
    passes: Mutex<Passes>,
    /// The bytes that the current pass has read, or the last pass if none is running.
    done_bytes: AtomicU64,
    /// The monotonic time at which the next read is due.
    due_ns: AtomicU64,
}

/// The position of the running pass, and the results of all passes.
#[derive(Debug, Default)]
struct Passes {
    /// The running pass.
    pass: Option<Pass>,
    /// The monotonic time at which the next pass is due.
    next_pass_ns: u64,
    /// The length of all segments when the latest pass began.
    total_bytes: u64,
    /// The number of finished passes.
    finished: u64,
    /// The store time at which the last pass finished.
    last_pass: Option<Timestamp>,
    /// Findings by segment. The key `None` stands for the identity, the catalog and the checkpoints.
    found: BTreeMap<Option<SegmentId>, Findings>,
}

/// The segments that a pass has yet to read.
#[derive(Clone, Copy, Debug)]
struct Pass {
    /// The pass continues with the first segment that has at least this id.
    next: SegmentId,
    /// Segments from this one on belong to the next pass.
    end: SegmentId,
}

/// The findings in one segment.
#[derive(Debug)]
struct Findings {
    count: u64,
    /// The first findings, as far as [`FINDINGS_MAX`] had space for them.
    kept: Vec<Damage>,
}

impl Passes {
    fn replace(&mut self, segment: Option<SegmentId>, mut damage: Vec<Damage>) {
        self.found.remove(&segment);
        if damage.is_empty() {
            return;
        }
        let count = damage.len() as u64;
        let kept_elsewhere: usize = self.found.values().map(|findings| findings.kept.len()).sum();
        damage.truncate(FINDINGS_MAX - kept_elsewhere);
        self.found.insert(segment, Findings { count, kept: damage });
    }
}

/// Delays reads to the configured speed. Each read postpones the next read by the time that its bytes take at
/// that speed.
struct Throttle<'a> {
    scrub: &'a Scrub,
    /// Sleeps, and returns `false` if the scrub must stop. With `None`, reads are counted but not delayed.
    wait: Option<&'a Wait<'a>>,
}

impl std::fmt::Debug for Throttle<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Throttle").field("waits", &self.wait.is_some()).finish_non_exhaustive()
    }
}

impl Throttle<'_> {
    /// The time until the next read is due.
    fn delay(&self) -> Duration {
        let due = self.scrub.due_ns.load(Ordering::Relaxed);
        Duration::from_nanos(due.saturating_sub(self.scrub.state.environment.clock.monotonic_ns()))
    }
}

impl ReadThrottle for Throttle<'_> {
    fn admit(&self, bytes: u64) -> io::Result<()> {
        let scrub = self.scrub;
        let state = &scrub.state;
        let delay = self.delay();
        let may_continue = match self.wait {
            Some(wait) if !delay.is_zero() => wait(delay),
            _ => true,
        };
        if !may_continue || state.lifecycle.closing.load(Ordering::Acquire) {
            return Err(io::Error::other("the store is being closed"));
        }

        let bytes_per_second = state.options.scrub_bytes_per_second.max(1);
        let cost_ns = u128::from(bytes) * NANOSECONDS_PER_SECOND / u128::from(bytes_per_second);
        // The cost counts from now at the earliest, so an idle time earns no burst of reads.
        let start_ns = scrub.due_ns.load(Ordering::Relaxed).max(state.environment.clock.monotonic_ns());
        let due = start_ns.saturating_add(u64::try_from(cost_ns).unwrap_or(u64::MAX));
        scrub.due_ns.store(due, Ordering::Relaxed);
        scrub.done_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn piece_bytes(&self) -> u64 {
        // Small pieces at a low speed, so that the reads are spread evenly over time.
        let bytes_per_second = self.scrub.state.options.scrub_bytes_per_second;
        (bytes_per_second / READS_PER_SECOND).clamp(READ_BYTES_MIN, READ_BYTES_MAX)
    }
}

impl Scrub {
    pub(crate) fn new(state: Arc<StoreState>) -> Self {
        Self { state, passes: Mutex::default(), done_bytes: AtomicU64::new(0), due_ns: AtomicU64::new(0) }
    }

    fn passes(&self) -> MutexGuard<'_, Passes> {
        self.passes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Continues the scrub, if the option is set.
    ///
    /// The background task passes `wait`. The call then sleeps between reads, and runs until no pass is due
    /// or the store is closed. A caller that must not sleep passes `None`. The call then reads each segment
    /// at full speed, and returns as soon as the next read is not yet due. So the limit on the speed holds
    /// only on average.
    pub(crate) fn run(&self, wait: Option<&Wait<'_>>) {
        let state = &self.state;
        if state.options.scrub_bytes_per_second == 0 {
            return;
        }
        let throttle = Throttle { scrub: self, wait };
        while !state.lifecycle.closing.load(Ordering::Acquire) {
            if !throttle.delay().is_zero() && wait.is_none() {
                return;
            }
            let running_pass = self.passes().pass;
            let Some(pass) = running_pass else {
                let has_begun = self.begin_pass();
                if !has_begun {
                    return;
                }
                continue;
            };
            let Some(segment) = self.next_segment(pass) else {
                self.finish_pass();
                continue;
            };
            let damage = self.read_segment(&segment, &throttle);
            let mut passes = self.passes();
            // A close interrupts the read with an error, which is no sign of damage.
            if state.lifecycle.closing.load(Ordering::Acquire) {
                return;
            }
            passes.replace(Some(segment.id), damage.unwrap_or_default());
            passes.pass = Some(Pass { next: segment.id.next(), ..pass });
        }
    }

    fn finish_pass(&self) {
        let mut passes = self.passes();
        passes.pass = None;
        passes.finished += 1;
        passes.last_pass = Some(self.state.time.now());
        // The warning takes the lock again.
        drop(passes);
        self.warn_of_damage();
    }

    /// Warns after a pass, if the store has damage.
    fn warn_of_damage(&self) {
        let found = self.stats().map_or(0, |stats| stats.found);
        if found > 0 {
            let dir = self.state.dir.display();
            let text = format!("the scrub has found damaged regions in {dir} ({found}); `verify` names them");
            self.state.options.warn(Warning::Damage, &text);
        }
    }

    /// The time until the next pass is due.
    pub(crate) fn until_next_pass(&self) -> Duration {
        let now = self.state.environment.clock.monotonic_ns();
        Duration::from_nanos(self.passes().next_pass_ns.saturating_sub(now))
    }

    /// Begins a pass, and verifies the identity, the catalog and the checkpoints. Returns `false` if no pass
    /// is due.
    fn begin_pass(&self) -> bool {
        let state = &self.state;
        let now = state.environment.clock.monotonic_ns();
        if now < self.passes().next_pass_ns {
            return false;
        }
        let segments = state.log.segments.all();
        let damage = metadata_damage(state).unwrap_or_else(|error| vec![unreadable(&state.dir, &error)]);
        let end = segments.last().map_or(SegmentId(0), |last| last.id.next());
        self.done_bytes.store(0, Ordering::Relaxed);
        let mut passes = self.passes();
        passes.replace(None, damage);
        passes.pass = Some(Pass { next: SegmentId(0), end });
        passes.total_bytes = segments.iter().map(|segment| segment.end()).sum();
        let interval = u64::try_from(PASS_INTERVAL.as_nanos()).unwrap_or(u64::MAX);
        passes.next_pass_ns = now.saturating_add(interval);
        true
    }

    fn next_segment(&self, pass: Pass) -> Option<Arc<Segment>> {
        let mut segments = self.state.log.segments.all().into_iter();
        segments.find(|segment| (pass.next..pass.end).contains(&segment.id))
    }

    /// The damage in a segment; `None` if the segment is gone.
    fn read_segment(&self, segment: &Segment, throttle: &Throttle<'_>) -> Option<Vec<Damage>> {
        let state = &self.state;
        let published = HashMap::from([(segment.id, segment.end())]);
        // The catalog is copied after the end of the segment was read. So the copy lists every stream segment
        // to which an entry before that end refers.
        let catalog = state.log.catalog.current().clone();
        let description: SegmentDescription =
            catalog.segments.iter().find(|description| description.id == segment.id)?.clone();
        let input = VerifyInput {
            disk: &*state.environment.disk,
            dir: &state.dir,
            store_id: state.log.identity.store_id,
            alignment: state.log.identity.alignment.bytes(),
            catalog,
            published: Some(published),
            throttle: Some(throttle),
        };
        let outcome = Verifier::new(input, &mut |_| ControlFlow::Continue(())).run_one(&description);
        // The findings do not count if a compaction has removed the segment meanwhile.
        state.log.segments.get(segment.id)?;
        match outcome {
            Ok(report) => Some(report.damage),
            Err(error) => Some(vec![unreadable(&segment.path, &error)]),
        }
    }

    /// Progress and findings; `None` if the store is not scrubbed.
    pub(crate) fn stats(&self) -> Option<ScrubStats> {
        let state = &self.state;
        let bytes_per_second = state.options.scrub_bytes_per_second;
        if bytes_per_second == 0 || state.lifecycle.is_read_only() {
            return None;
        }
        let mut passes = self.passes();
        // Damage in removed files no longer matters.
        passes.found.retain(|segment, _| segment.is_none_or(|id| state.log.segments.get(id).is_some()));
        Some(ScrubStats {
            bytes_per_second,
            done_bytes: self.done_bytes.load(Ordering::Relaxed).min(passes.total_bytes),
            total_bytes: passes.total_bytes,
            passes: passes.finished,
            last_pass: passes.last_pass,
            found: passes.found.values().map(|found| found.count).sum(),
            findings: passes.found.values().flat_map(|found| found.kept.iter().cloned()).collect(),
        })
    }
}

/// Reports an unreadable file as a finding. The next pass tries again.
fn unreadable(file: &std::path::Path, error: &crate::error::Error) -> Damage {
    let what = format!("it could not be read: {error}");
    Damage { file: file.to_path_buf(), offset: 0, sequence: None, key: None, what }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::{FINDINGS_MAX, Passes};
    use crate::Damage;
    use crate::numbers::SegmentId;

    /// `count` findings in one file.
    fn damage(count: u64) -> Vec<Damage> {
        let at = |offset| Damage {
            file: PathBuf::from("file"),
            offset,
            sequence: None,
            key: None,
            what: "bad".to_owned(),
        };
        (0..count).map(at).collect()
    }

    #[test]
    fn findings_are_counted_beyond_those_that_are_kept() {
        let mut passes = Passes::default();
        let kept = |passes: &Passes| passes.found.values().map(|found| found.kept.len()).sum::<usize>();
        let counted = |passes: &Passes| passes.found.values().map(|found| found.count).sum::<u64>();

        // Of the 100 findings that are kept, segment 1 has 70, segment 2 has 30, and segment 3 has none.
        passes.replace(Some(SegmentId(1)), damage(70));
        passes.replace(Some(SegmentId(2)), damage(1000));
        assert_eq!((kept(&passes), counted(&passes)), (FINDINGS_MAX, 1070));
        passes.replace(Some(SegmentId(3)), damage(5));
        assert_eq!((kept(&passes), counted(&passes)), (FINDINGS_MAX, 1075));

        // Segment 2 is read again, and has a single finding.
        passes.replace(Some(SegmentId(2)), damage(1));
        assert_eq!((kept(&passes), counted(&passes)), (71, 76), "a new read replaces the old findings");

        // Segment 1 is read again, and is sound. The 5 findings of segment 3 are still only counted.
        passes.replace(Some(SegmentId(1)), Vec::new());
        assert_eq!((kept(&passes), counted(&passes)), (1, 6));
    }
}
