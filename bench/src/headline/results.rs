//! The samples of all passes, and the ratios that follow from them.
//!
//! Invariant: a row without a figure of its rival has no ratio, and never counts as met.

use serde::{Deserialize, Serialize};

use super::session::Group;
use crate::machine::Machine;
use crate::outcome::Unit;
use crate::report::{advantage, median};

/// The goal of a row. It also says which way the ratio goes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Goal {
    /// The ratio is one of speed, and has no goal.
    None,
    /// The ratio is one of speed.
    AtLeast(f64),
    /// The ratio is one of cost. Without a rival, the figure itself is the cost.
    AtMost(f64),
    /// The ratio is one of cost, and has no goal.
    Cost,
}

/// A line of the headline. It shows the worst of its rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heading(pub(crate) &'static str, pub(crate) Goal);

impl Heading {
    /// A sample of the row `name` under this heading.
    pub(crate) fn sample(
        self,
        name: &str,
        unit: Unit,
        ours: f64,
        rival: &str,
        theirs: Option<f64>,
    ) -> Sample {
        let (heading, name, rival) = (self.0.to_owned(), name.to_owned(), rival.to_owned());
        Sample { heading, name, rival, goal: self.1, unit, ours, theirs }
    }
}

/// One row in one pass.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(super) heading: String,
    pub(super) name: String,
    /// Empty if the figure stands alone.
    pub(super) rival: String,
    pub(super) goal: Goal,
    pub(super) unit: Unit,
    pub(super) ours: f64,
    pub(super) theirs: Option<f64>,
}

impl Sample {
    fn ratio(&self) -> Option<f64> {
        let speed = || advantage(self.ours, self.theirs?, self.unit);
        match self.goal {
            Goal::AtMost(_) if self.rival.is_empty() => Some(self.ours),
            Goal::AtMost(_) | Goal::Cost => speed().map(f64::recip),
            Goal::None | Goal::AtLeast(_) => speed(),
        }
    }
}

/// All passes of one row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) group: Group,
    /// Never empty.
    pub(super) samples: Vec<Sample>,
}

impl Row {
    pub(super) fn first(&self) -> &Sample {
        &self.samples[0]
    }

    /// The median of a figure over the passes that have it.
    pub(super) fn median(&self, figure: impl Fn(&Sample) -> Option<f64>) -> Option<f64> {
        let figures: Vec<f64> = self.samples.iter().filter_map(figure).collect();
        (!figures.is_empty()).then(|| median(&figures))
    }

    /// The lowest ratio, the median and the highest.
    pub(super) fn ratios(&self) -> Option<[f64; 3]> {
        let ratios = || self.samples.iter().filter_map(Sample::ratio);
        Some([ratios().reduce(f64::min)?, self.median(Sample::ratio)?, ratios().reduce(f64::max)?])
    }

    /// Below 1, the row misses its goal. A row without a goal is then slower than its rival.
    pub(super) fn margin(&self) -> Option<f64> {
        self.median(Sample::ratio).map(|ratio| match self.first().goal {
            Goal::None => ratio,
            Goal::Cost => ratio.recip(),
            Goal::AtLeast(goal) => ratio / goal,
            Goal::AtMost(goal) => goal / ratio,
        })
    }
}

/// Everything that a run has measured so far.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) machine: Machine,
    pub(super) quick: bool,
    pub(super) rows: Vec<Row>,
    /// The versions of rivals, the missing rivals, and the failures.
    pub(super) notes: Vec<(Group, String)>,
}

impl Results {
    pub(super) fn add(&mut self, group: Group, sample: Sample) {
        let is_same = |row: &&mut Row| {
            row.group == group && row.first().name == sample.name && row.first().rival == sample.rival
        };
        match self.rows.iter_mut().find(is_same) {
            Some(row) => row.samples.push(sample),
            None => self.rows.push(Row { group, samples: vec![sample] }),
        }
        self.rows.sort_by_key(|row| row.group);
    }

    pub(super) fn note(&mut self, group: Group, text: String) {
        let note = (group, text);
        if !self.notes.contains(&note) {
            self.notes.push(note);
            self.notes.sort_by_key(|(group, _)| *group);
        }
    }

    /// Drops the rows and notes of an earlier run of `group`.
    pub(super) fn forget(&mut self, group: Group) {
        self.rows.retain(|row| row.group != group);
        self.notes.retain(|(other, _)| *other != group);
    }

    /// The rows of each heading, in the order of their measurement.
    pub(super) fn by_heading(&self) -> Vec<Vec<&Row>> {
        let mut headings: Vec<Vec<&Row>> = Vec::new();
        for row in &self.rows {
            let is_same =
                |other: &Row| other.group == row.group && other.first().heading == row.first().heading;
            match headings.iter_mut().find(|rows| is_same(rows[0])) {
                Some(rows) => rows.push(row),
                None => headings.push(vec![row]),
            }
        }
        headings
    }
}

/// The row with the smallest margin. `rows` must not be empty.
pub(super) fn worst<'r>(rows: &[&'r Row]) -> &'r Row {
    let margin = |row: &Row| row.margin().unwrap_or(f64::INFINITY);
    rows.iter().min_by(|one, other| margin(one).total_cmp(&margin(other))).expect("a heading has a row")
}
