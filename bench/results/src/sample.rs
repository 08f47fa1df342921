//! One figure of one pass, and its goal.
//!
//! Invariant: a sample without a figure of its rival has no ratio, and never counts as met.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::unit::{Unit, advantage};

/// The goal of a row. It also says which way the ratio goes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Goal {
    /// The ratio is one of speed, and has no goal.
    None,
    /// The ratio is one of speed.
    AtLeast(f64),
    /// The ratio is one of cost. Without a rival, the figure itself is the cost.
    AtMost(f64),
    /// The ratio is one of cost, and has no goal.
    Cost,
}

impl Goal {
    /// Below 1, `ratio` misses the goal. Without a goal it is then worse than the rival.
    pub fn margin(self, ratio: f64) -> f64 {
        match self {
            Self::None => ratio,
            Self::Cost => ratio.recip(),
            Self::AtLeast(goal) => ratio / goal,
            // A growth of memory can be negative.
            Self::AtMost(_) if ratio <= 0.0 => f64::INFINITY,
            Self::AtMost(goal) => goal / ratio,
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None | Self::Cost => Ok(()),
            Self::AtLeast(goal) => write!(f, "≥ {goal}"),
            Self::AtMost(goal) => write!(f, "≤ {goal}"),
        }
    }
}

/// The title and the goal of rows that belong together.
#[derive(Clone, Copy, Debug)]
pub struct Heading(pub &'static str, pub Goal);

impl Heading {
    /// Pentad's sample of the row `name`, with the figure of a rival in the same pass.
    pub fn sample(self, name: &str, unit: Unit, ours: f64, rival: &str, theirs: Option<f64>) -> Sample {
        Sample { rival: rival.to_owned(), goal: self.1, theirs, ..Sample::new(self.0, name, unit, ours) }
    }
}

/// One row in one pass.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sample {
    pub heading: String,
    pub name: String,
    /// Empty unless the table shows several systems side by side.
    #[serde(default)]
    pub column: String,
    pub unit: Unit,
    #[serde(alias = "ours")]
    pub value: f64,
    /// Empty if the figure stands alone.
    pub rival: String,
    pub theirs: Option<f64>,
    pub goal: Goal,
}

impl Sample {
    /// A figure without a rival and a goal.
    pub fn new(heading: &str, name: &str, unit: Unit, value: f64) -> Self {
        let [heading, name, column, rival] = [heading, name, "", ""].map(str::to_owned);
        Self { heading, name, column, unit, value, rival, theirs: None, goal: Goal::None }
    }

    /// The same figure in a column of its table.
    pub fn in_column(self, column: &str) -> Self {
        Self { column: column.to_owned(), ..self }
    }

    /// Samples of one group with the same key are passes of one row.
    pub(crate) fn key(&self) -> [&str; 4] {
        [&self.heading, &self.name, &self.column, &self.rival]
    }

    pub(crate) fn ratio(&self) -> Option<f64> {
        let speed = || advantage(self.value, self.theirs?, self.unit);
        match self.goal {
            Goal::AtMost(_) if self.rival.is_empty() => Some(self.value),
            Goal::AtMost(_) | Goal::Cost => speed().map(f64::recip),
            Goal::None | Goal::AtLeast(_) => speed(),
        }
    }
}
