//! The stages of a run. Each is one process of its own; a stage finds the store as the stages before it left it.
//!
//! Invariant: all engines go through the same stages in the same order, so at each of them they hold the same rows.

use std::fmt;
use std::time::Instant;

use clap::ValueEnum;

use super::basic::{w01_load, w02_durable_puts, w03_get, w05_ranges, w08_open};
use super::{documents, large, mixed, records, short};
use crate::data::{DataSet, Size};
use crate::engines::{Engine, Place};
use crate::error::Result;
use crate::measure::warm;
use crate::outcome::Outcome;

/// The names that `--workloads` takes.
pub(crate) const WORKLOADS: [&str; 9] =
    ["W1", "W2", "W3", "W5", "W8", "mixed", "large", "documents", "records"];

/// The position of a data set in the report.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    First,
    Later,
}

/// The work of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "kebab-case")]
pub(crate) enum Stage {
    /// Fills an empty store.
    Load,
    /// Opens it after it was closed in order.
    Open,
    /// Everything that only reads.
    Read,
    /// Opens and reads it with an empty page cache.
    ColdRead,
    /// Overwrites some rows and ends without closing.
    Kill,
    /// Opens it after that.
    OpenKilled,
    /// Reads and writes from two threads.
    Mixed,
    /// Durable puts, in a store of their own.
    Durable,
    /// Loads a store that is larger than memory, for a limited time.
    LargeLoad,
    /// Adds the missing rows.
    LargeFill,
    /// Opens it and reads ranges.
    LargeRanges,
    /// Opens it and gets rows.
    LargeRead,
    /// Compacts it.
    LargeCompact,
    /// Reads ranges again.
    LargeCompactedRanges,
    /// Opens it many times for a few writes.
    LargeShortRuns,
    /// Overwrites some rows and ends without closing.
    LargeKill,
    /// Opens it after that, and overwrites rows steadily.
    LargeOverwrite,
    /// Loads and reads values that would compress.
    Documents,
    /// Loads and reads those values with compression.
    Compressed,
    /// Compacts and reads real records, with and without compression.
    Records,
    /// The workload of the headline, which no long run has.
    Short,
}

impl Stage {
    /// In the order in which they run.
    pub(crate) const ALL: [Self; 20] = [
        Self::Load,
        Self::Open,
        Self::Read,
        Self::ColdRead,
        Self::Kill,
        Self::OpenKilled,
        Self::Mixed,
        Self::Durable,
        Self::LargeLoad,
        Self::LargeFill,
        Self::LargeRanges,
        Self::LargeRead,
        Self::LargeCompact,
        Self::LargeCompactedRanges,
        Self::LargeShortRuns,
        Self::LargeKill,
        Self::LargeOverwrite,
        Self::Documents,
        Self::Compressed,
        Self::Records,
    ];

    /// The workloads that it has figures of.
    fn workloads(self) -> &'static [&'static str] {
        match self {
            Self::Load => &["W1", "W5"],
            Self::Open | Self::OpenKilled => &["W8"],
            Self::Read => &["W3", "W5"],
            Self::ColdRead => &["W3"],
            Self::Kill => &["W8"],
            Self::Mixed => &["mixed"],
            Self::Durable => &["W2"],
            Self::LargeLoad
            | Self::LargeFill
            | Self::LargeRanges
            | Self::LargeRead
            | Self::LargeCompact
            | Self::LargeCompactedRanges
            | Self::LargeShortRuns
            | Self::LargeKill
            | Self::LargeOverwrite => &["large"],
            Self::Documents | Self::Compressed => &["documents"],
            Self::Records => &["records"],
            Self::Short => &[short::NAME],
        }
    }

    fn is_large(self) -> bool {
        self.workloads() == ["large"]
    }

    /// The name of the directory that it works in, under the one of the engine.
    pub(crate) fn store(self) -> &'static str {
        match self {
            Self::Durable => "durable",
            _ if self.is_large() => "large",
            Self::Documents => "documents",
            Self::Compressed => "compressed",
            Self::Records => "records",
            _ => "rows",
        }
    }

    /// The stages that the chosen workloads need on one data set. A stage that depends little on the data
    /// set, or takes very long, runs only with the first data set.
    pub(crate) fn needed(workloads: &[String], data: DataSet, position: Position) -> Vec<Self> {
        let has_figures =
            |stage: Self| stage.workloads().iter().any(|name| workloads.iter().any(|w| w == name));
        let fits = |stage: Self| match stage {
            Self::Durable | Self::Documents | Self::Compressed | Self::Records => position == Position::First,
            // It would show nothing with ten million entries that it does not show with one.
            Self::Mixed => data.size != Size::V100Ten,
            _ if stage.is_large() => data.memory_part.is_some(),
            _ => true,
        };
        let mut stages: Vec<Self> =
            Self::ALL.into_iter().filter(|stage| has_figures(*stage) && fits(*stage)).collect();
        let needs_rows = stages.iter().any(|stage| stage.store() == Self::Load.store());
        if needs_rows && !stages.contains(&Self::Load) {
            stages.insert(0, Self::Load);
        }
        stages
    }

    /// Does it. Only [`Stage::Kill`] and [`Stage::LargeKill`] leave the store open.
    pub(crate) fn perform<E: Engine>(self, place: &Place) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        if place.data.memory_part.is_none() && self != Self::ColdRead {
            warm(&place.directory)?;
        }
        match self {
            Self::ColdRead => w03_get::cold::<E>(place, &mut outcome)?,
            Self::Short => short::run::<E>(place, &mut outcome)?,
            Self::Load => w01_load::run::<E>(place, &mut outcome)?,
            Self::Open => w08_open::run::<E>(place, w08_open::After::Close, &mut outcome)?,
            Self::OpenKilled => w08_open::run::<E>(place, w08_open::After::Kill, &mut outcome)?,
            Self::Kill => w08_open::overwrite_and_leave::<E>(place)?,
            Self::Read => {
                let begun = Instant::now();
                let engine = E::open(place)?;
                w03_get::run(&engine, place.data, begun.elapsed(), &mut outcome)?;
                w05_ranges::run(&engine, place.data, &mut outcome)?;
                engine.close()?;
            }
            Self::Mixed => mixed::run::<E>(place, &mut outcome)?,
            Self::Durable => w02_durable_puts::run::<E>(place, &mut outcome)?,
            Self::LargeLoad => large::load::<E>(place, &mut outcome)?,
            Self::Documents | Self::Compressed => documents::run::<E>(place, &mut outcome)?,
            Self::Records => records::run::<E>(place, &mut outcome)?,
            Self::LargeFill => large::fill::<E>(place)?,
            Self::LargeRanges => large::read_ranges::<E>(place, "loaded", &mut outcome)?,
            Self::LargeRead => large::read::<E>(place, &mut outcome)?,
            Self::LargeCompact => large::compact::<E>(place, &mut outcome)?,
            Self::LargeCompactedRanges => large::read_ranges::<E>(place, "compacted", &mut outcome)?,
            Self::LargeShortRuns => large::run_briefly::<E>(place, &mut outcome)?,
            Self::LargeKill => large::overwrite_and_leave::<E>(place)?,
            Self::LargeOverwrite => large::overwrite_steadily::<E>(place, &mut outcome)?,
        }
        Ok(outcome)
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value();
        f.write_str(value.as_ref().map_or("", |value| value.get_name()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Position, Stage, WORKLOADS};
    use crate::data::{DataSet, Shape, Size};

    const SMALL: DataSet =
        DataSet { size: Size::V100, shape: Shape::Random16, quick: true, memory_part: None };

    #[test]
    fn every_workload_has_a_stage_and_every_stage_a_known_workload() {
        for name in WORKLOADS {
            assert!(Stage::ALL.iter().any(|stage| stage.workloads().contains(&name)), "{name}");
        }
        for stage in Stage::ALL {
            assert!(stage.workloads().iter().all(|name| WORKLOADS.contains(name)), "{stage}");
        }
    }

    #[test]
    fn a_workload_brings_the_load_that_it_reads_and_nothing_else() {
        let needed = |name: &str, position| Stage::needed(&[name.to_owned()], SMALL, position);
        assert_eq!(needed("W3", Position::First), [Stage::Load, Stage::Read, Stage::ColdRead]);
        assert_eq!(needed("W2", Position::First), [Stage::Durable]);
        assert_eq!(needed("W2", Position::Later), []);
        assert_eq!(needed("W8", Position::Later), [Stage::Load, Stage::Open, Stage::Kill, Stage::OpenKilled]);
        let ten = DataSet { size: Size::V100Ten, ..SMALL };
        assert_eq!(Stage::needed(&["mixed".to_owned()], ten, Position::First), []);
        assert_eq!(needed("records", Position::Later), []);
    }
}
