//! A queue: the first job is taken and deleted, each in a commit of its own, until none is left.
//!
//! The queue is the hard case for every store that marks deletions instead of carrying them out: the first job always lies right
//! behind everything that was deleted. So the last tenth of the jobs is held against the first, and the time to find the first
//! job against that in a full queue.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use super::batches::BATCH_ROWS;
use crate::data::{DataSet, Sum, Values};
use crate::engines::{Ability, Direction, Engine, Place, Reader};
use crate::error::{Error, Result};
use crate::measure::{Meter, Spent};
use crate::outcome::{Outcome, Unit};

const WORKLOAD: &str = "queue";
const ALL: &str = "take the first job and delete it";
const SHARE: &str = "the last tenth of the jobs ÷ the first";
const BEHIND: &str = "find the first job behind nine tenths that were deleted";
const FULL: &str = "find the first job in the full queue";
const SLOWDOWN: &str = "find it behind the deleted jobs ÷ in the full queue";
const EXPIRED: &str = "find it behind as many expired jobs ÷ in the full queue";
/// How often the first job is looked for; the median counts.
const LOOKS: usize = 21;
/// A store that walks over its tombstones would need days. After this time the rest of a tenth is deleted in
/// batches, and does not count.
const TENTH_MAX: Duration = Duration::from_secs(1);
const TIME_TO_LIVE: Duration = Duration::from_secs(1);

pub(super) fn run<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    if let Some(reason) = E::lacks(Ability::Order) {
        outcome.skip(WORKLOAD, ALL, reason);
        return Ok(());
    }
    let jobs = Jobs { data: place.data, values: place.data.values() };
    let engine = E::open(place)?;
    jobs.put_all(&engine)?;
    engine.sync()?;
    let full = find_first(&engine)?;
    outcome.figure(WORKLOAD, FULL, Unit::Microseconds, full.as_secs_f64() * 1e6);

    let (mut all, mut spent, mut rates) = (0, Spent::default(), Vec::new());
    let tenth = place.data.entries() / 10;
    for part in 0..10 {
        if part == 9 {
            let behind = find_first(&engine)?;
            outcome.figure(WORKLOAD, BEHIND, Unit::Microseconds, behind.as_secs_f64() * 1e6);
            outcome.figure(WORKLOAD, SLOWDOWN, Unit::ShareLessIsBetter, behind.div_duration_f64(full));
        }
        let (taken, took) = jobs.take(&engine, part * tenth..(part + 1) * tenth)?;
        all += taken;
        spent += took;
        rates.push(taken as f64 / took.wall.as_secs_f64());
    }
    if engine.reader()?.scan(None, Direction::Forward, 1, &mut Sum::default())? != 0 {
        return Err(Error::WrongAnswer("a job is left in the queue".to_owned()));
    }
    outcome.rate(WORKLOAD, ALL, all, spent, None);
    outcome.figure(WORKLOAD, SHARE, Unit::ShareMoreIsBetter, rates[9] / rates[0]);
    if jobs.expire_all(&engine)? {
        outcome.figure(
            WORKLOAD,
            EXPIRED,
            Unit::ShareLessIsBetter,
            find_first(&engine)?.div_duration_f64(full),
        );
    } else {
        outcome.skip(WORKLOAD, EXPIRED, "has no time to live for each key");
    }
    engine.close()
}

/// The median time to find the first job.
fn find_first<E: Engine>(engine: &E) -> Result<Duration> {
    let mut times = Vec::with_capacity(LOOKS);
    for _ in 0..LOOKS {
        let begun = Instant::now();
        engine.reader()?.scan(None, Direction::Forward, 1, &mut Sum::default())?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    Ok(times[LOOKS / 2])
}

/// The jobs, in the order in which they came.
struct Jobs {
    data: DataSet,
    values: Values,
}

impl Jobs {
    /// Removes the jobs. Returns how many of them were taken one by one, and the time for these.
    fn take<E: Engine>(&self, engine: &E, mut jobs: Range<u64>) -> Result<(u64, Spent)> {
        let (first, mut read) = (jobs.start, Sum::default());
        let (meter, begun) = (Meter::start()?, Instant::now());
        for job in jobs.by_ref() {
            engine.reader()?.scan(None, Direction::Forward, 1, &mut read)?;
            engine.delete_batch(&[&key(job)])?;
            if begun.elapsed() > TENTH_MAX {
                break;
            }
        }
        let spent = meter.stop()?;
        let mut expected = Sum::default();
        for job in first..jobs.start {
            expected.add(&key(job));
            expected.add(self.values.get(job, 0));
        }
        if read != expected {
            return Err(Error::WrongAnswer(format!("the queue gave a wrong job after job {first}")));
        }
        let taken = jobs.start - first;
        for keys in jobs.map(key).collect::<Vec<_>>().chunks(BATCH_ROWS) {
            engine.delete_batch(&keys.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        }
        Ok((taken, spent))
    }

    /// Fills the queue again, and lets all jobs but the last expire. False if the store cannot do that.
    fn expire_all<E: Engine>(&self, engine: &E) -> Result<bool> {
        let count = self.data.entries();
        for job in count..2 * count {
            if !engine.put_for(&key(job), self.values.get(job, 0), TIME_TO_LIVE)? {
                return Ok(false);
            }
        }
        engine.put(&key(2 * count), self.values.get(0, 0))?;
        thread::sleep(TIME_TO_LIVE);
        Ok(true)
    }

    /// A whole number of tenths, so that none is left over.
    fn put_all<E: Engine>(&self, engine: &E) -> Result<()> {
        let count = self.data.entries() / 10 * 10;
        for first in (0..count).step_by(BATCH_ROWS) {
            let numbers = first..count.min(first + BATCH_ROWS as u64);
            let keys: Vec<_> = numbers.clone().map(key).collect();
            let rows: Vec<(&[u8], &[u8])> =
                keys.iter().zip(numbers).map(|(key, job)| (&key[..], self.values.get(job, 0))).collect();
            engine.put_batch(&rows)?;
        }
        Ok(())
    }
}

fn key(job: u64) -> Vec<u8> {
    format!("job:{job:012}").into_bytes()
}
