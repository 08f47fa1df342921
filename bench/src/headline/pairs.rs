//! Times two calls that give the same answers. They take turns in one task on two tokio workers.
//!
//! Invariant: both sides make the same calls, and a different answer is an error. The sides work half of the
//! calls apart, so neither finds the other's rows in the processor's cache.

use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pentad_bench_results::{Goal, Heading, Sample};
use pentad_engine::{Batch, Durability, Options, Store, Value};
use pentad_local_backend::LocalBackend;

use super::calls::{Calls, Rows};
use super::session::Group;
use super::{features, methods, origins, snapshots};
use crate::arguments::PairsArguments;
use crate::data::Sum;
use crate::error::{During, Error, Result};
use crate::measure::wait_for_rest;
use crate::outcome::Unit;

/// The result of a call, whichever of the many error types it has.
pub(super) type Fallible<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Each side makes its calls in so many turns.
const TURNS: usize = 10;

/// `pair!(pairs, "name", calls, |call| ours, theirs)` adds a row. A macro, because the calls may await.
macro_rules! pair {
    ($pairs:ident, $name:expr, $calls:expr, |$call:pat_param| $ours:expr, $theirs:expr) => {
        if $pairs.wants($name) {
            let (calls, mut turns) = ($calls, $crate::headline::pairs::Turns::default());
            while let Some((is_ours, part)) = turns.next(calls.count) {
                let mut sum = $crate::data::Sum::default();
                if is_ours {
                    for $call in calls.part(part) {
                        $crate::headline::pairs::Answer::add_to(&std::hint::black_box($ours?), &mut sum);
                    }
                } else {
                    for $call in calls.part(part) {
                        $crate::headline::pairs::Answer::add_to(&std::hint::black_box($theirs?), &mut sum);
                    }
                }
                turns.end(sum);
            }
            $pairs.add($name, calls.count, &turns)?;
        }
    };
}
pub(super) use pair;

/// Runs one pass of a group, and prints its samples as one line of JSON.
pub(crate) fn perform(arguments: &PairsArguments) -> Result<()> {
    let (group, mut pairs) = (arguments.group, Pairs::new(arguments));
    if group == Group::Features {
        // The blocking `Store` is for programs without a runtime.
        features::run(&mut pairs).during(group.name(), "measuring")?;
        println!("{}", serde_json::to_string(&pairs.samples).map_err(Error::json("the samples"))?);
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build();
    let runtime = runtime.during("tokio", "starting")?;
    let task = runtime.spawn(async move {
        match group {
            Group::Methods => methods::run(&mut pairs).await?,
            Group::SimdRDrive => origins::simd_r_drive(&mut pairs).await?,
            #[cfg(all(feature = "origins", feature = "rocksdb"))]
            Group::Exoware => origins::exoware(&mut pairs)?,
            #[cfg(feature = "origins")]
            Group::Zlayer => origins::zlayer(&mut pairs).await?,
            Group::Snapshots => snapshots::run(&mut pairs)?,
            _ => Err("this program has no pairs of calls in that group")?,
        }
        Fallible::Ok(serde_json::to_string(&pairs.samples)?)
    });
    println!(
        "{}",
        runtime.block_on(task).during(group.name(), "running")?.during(group.name(), "measuring")?
    );
    Ok(())
}

/// The rows of one pass, and the settings for the next row.
#[derive(Debug)]
pub(super) struct Pairs {
    pub(super) directory: PathBuf,
    pub(super) rows: Rows,
    pub(super) rival: &'static str,
    pub(super) heading: Heading,
    only: Vec<String>,
    samples: Vec<Sample>,
}

impl Pairs {
    fn new(arguments: &PairsArguments) -> Self {
        Self {
            directory: arguments.directory.clone(),
            rows: Rows::new(arguments.quick),
            rival: arguments.group.name(),
            heading: Heading("", Goal::None),
            only: arguments.only.clone(),
            samples: Vec::new(),
        }
    }

    pub(super) fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| name.contains(part))
    }

    pub(super) fn open(&self, name: &str, durability: Durability) -> Fallible<LocalBackend> {
        Ok(LocalBackend::from_store(Options::new().durability(durability).open(self.directory.join(name))?))
    }

    /// A store at the level `Os` with the rows of `load`. It has read each row once, and its threads rest.
    pub(super) fn loaded(&self, name: &str, load: &Calls) -> Fallible<LocalBackend> {
        let backend = self.open(name, Durability::Os)?;
        for call in load.all() {
            commit(backend.store(), |batch| batch.put_all(call.pairs()))?;
        }
        backend.store().sync()?;
        wait_for_rest(Duration::from_millis(200))?;
        backend.store().iter().try_for_each(|row| row.map(drop))?;
        load.all().flat_map(|call| call.keys()).try_for_each(|key| backend.store().get(key).map(drop))?;
        Ok(backend)
    }

    pub(super) fn add(&mut self, name: &str, calls: usize, turns: &Turns) -> Fallible {
        if turns.sums[0] != turns.sums[1] {
            Err(format!("{name}: Pentad and {} gave different answers", self.rival))?;
        }
        let [ours, theirs] = turns.spent.map(|spent| calls as f64 / spent.as_secs_f64());
        self.samples.push(self.heading.sample(name, Unit::PerSecond, ours, self.rival, Some(theirs)));
        Ok(())
    }

    /// Fails unless two stores have the same values, after all their writes.
    pub(super) fn compare<T: AsRef<[u8]>>(
        &self,
        ours: &Store,
        theirs: impl Fn(&str) -> Fallible<Option<T>>,
    ) -> Fallible {
        for key in self.rows.sample().all().map(|call| call.text()) {
            if ours.get_with_hashed(key)?.as_deref() != theirs(key)?.as_ref().map(T::as_ref) {
                Err(format!("Pentad and {} have different values under the key {key}", self.rival))?;
            }
        }
        Ok(())
    }
}

/// Commits one batch with the engine's blocking call.
pub(super) fn commit(
    store: &Store,
    fill: impl FnOnce(&mut Batch) -> &mut Batch,
) -> pentad_engine::Result<pentad_engine::Outcome> {
    let mut batch = Batch::new();
    fill(&mut batch);
    store.commit(batch)
}

/// The clocks and the answers of both sides. Ours is the first.
#[derive(Debug, Default)]
pub(super) struct Turns {
    taken: usize,
    begun: Option<Instant>,
    spent: [Duration; 2],
    sums: [[Sum; TURNS]; 2],
}

impl Turns {
    /// The side and the part of this turn. The sides go in the order 0, 1, 1, 0.
    fn turn(&self) -> (usize, usize) {
        let (round, side) = (self.taken / 2, self.taken.div_ceil(2) % 2);
        (side, (round + side * TURNS / 2) % TURNS)
    }

    /// Starts the clock. Returns whether the turn is ours, and its calls.
    pub(super) fn next(&mut self, calls: usize) -> Option<(bool, Range<usize>)> {
        let (side, part) = self.turn();
        self.begun = Some(Instant::now());
        (self.taken < 2 * TURNS).then(|| (side == 0, calls * part / TURNS..calls * (part + 1) / TURNS))
    }

    pub(super) fn end(&mut self, sum: Sum) {
        let (side, part) = self.turn();
        self.spent[side] += self.begun.map_or(Duration::ZERO, |begun| begun.elapsed());
        self.sums[side][part] = sum;
        self.taken += 1;
    }
}

/// The answer of a call. Equal bytes give equal sums, whichever type holds them.
pub(super) trait Answer {
    fn add_to(&self, sum: &mut Sum);
}

macro_rules! answers {
    (|$it:ident| $bytes:expr; $($type:ty),+) => {$(
        impl Answer for $type {
            #[inline]
            fn add_to(&self, sum: &mut Sum) {
                let $it = self;
                sum.add($bytes);
            }
        }
    )+};
}
answers!(|it| it; Value, Bytes, Vec<u8>, ::simd_r_drive::EntryHandle);
answers!(|it| it.as_bytes(); String);
answers!(|it| &it.to_le_bytes(); u64, i64);
answers!(|it| &u64::from(*it).to_le_bytes(); bool);

impl Answer for () {
    fn add_to(&self, _: &mut Sum) {}
}

impl<T: Answer> Answer for Option<T> {
    fn add_to(&self, sum: &mut Sum) {
        match self {
            Some(answer) => answer.add_to(sum),
            None => sum.add(&[]),
        }
    }
}

impl<T: Answer> Answer for Vec<T> {
    fn add_to(&self, sum: &mut Sum) {
        self.iter().for_each(|answer| answer.add_to(sum));
    }
}

impl<A: Answer, B: Answer> Answer for (A, B) {
    fn add_to(&self, sum: &mut Sum) {
        self.0.add_to(sum);
        self.1.add_to(sum);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(group: Group, directory: &std::path::Path) -> Pairs {
        Pairs::new(&PairsArguments { group, directory: directory.to_owned(), quick: true, only: Vec::new() })
    }

    #[test]
    fn both_sides_make_every_call_once_and_one_different_answer_is_an_error() {
        let run = |wrong_at: usize| -> Fallible<[Vec<usize>; 2]> {
            let mut pairs = pairs(Group::Methods, "unused".as_ref());
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            let answer = |calls: &mut Vec<usize>, at, answer: bool| {
                calls.push(at);
                Fallible::Ok(answer)
            };
            pair!(
                pairs,
                "row",
                pairs.rows.fresh(230, 1),
                |c| answer(&mut ours, c.at, true),
                answer(&mut theirs, c.at, c.at != wrong_at)
            );
            Ok([ours, theirs])
        };
        let [ours, mut theirs] = run(usize::MAX).unwrap();
        assert_ne!(ours, theirs);
        theirs.sort_unstable();
        assert_eq!([ours, theirs], [Vec::from_iter(0..23), Vec::from_iter(0..23)]);
        assert!(run(17).unwrap_err().to_string().contains("different answers"));
    }
}
