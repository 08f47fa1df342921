//! The samples of all passes, sorted into rows, with their medians and ranges.

use serde::{Deserialize, Serialize};

use crate::sample::Sample;

/// The median and the range of some figures.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    pub low: f64,
    /// The middle figure, or the mean of the two in the middle.
    pub median: f64,
    pub high: f64,
}

impl Spread {
    /// `None` if there is no figure.
    pub fn of(figures: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted = Vec::from_iter(figures);
        sorted.sort_unstable_by(f64::total_cmp);
        let last = sorted.len().checked_sub(1)?;
        let median = f64::midpoint(sorted[last / 2], sorted[last.div_ceil(2)]);
        Some(Self { low: sorted[0], median, high: sorted[last] })
    }

    /// The median and, in brackets, the range.
    pub fn show(self, decimals: usize) -> String {
        format!("{:.decimals$} ({:.decimals$} to {:.decimals$})", self.median, self.low, self.high)
    }
}

/// All passes of one row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    /// A run measures and replaces the rows of a group together.
    pub group: String,
    /// Never empty.
    pub samples: Vec<Sample>,
}

impl Row {
    /// The first sample. It has the names, the unit and the goal of all.
    pub fn first(&self) -> &Sample {
        &self.samples[0]
    }

    pub fn values(&self) -> Spread {
        Spread::of(self.samples.iter().map(|sample| sample.value)).expect("a row has a sample")
    }

    /// The figures of the rival, in the passes that have one.
    pub fn theirs(&self) -> Option<Spread> {
        Spread::of(self.samples.iter().filter_map(|sample| sample.theirs))
    }

    /// Each ratio divides two figures of the same pass.
    pub fn ratios(&self) -> Option<Spread> {
        Spread::of(self.samples.iter().filter_map(Sample::ratio))
    }
}

/// Everything that a run has measured so far.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    /// In the order of their first measurement.
    pub rows: Vec<Row>,
    /// Versions, settings, missing rivals and failures, each after its group or system.
    pub notes: Vec<(String, String)>,
}

impl Results {
    pub fn add(&mut self, group: &str, sample: Sample) {
        match self.rows.iter_mut().find(|row| row.group == group && row.first().key() == sample.key()) {
            Some(row) => row.samples.push(sample),
            None => self.rows.push(Row { group: group.to_owned(), samples: vec![sample] }),
        }
    }

    /// Adds a note, unless an earlier pass has added it.
    pub fn note(&mut self, group: &str, text: &str) {
        let note = (group.to_owned(), text.to_owned());
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Drops the rows and notes of an earlier run of `group`.
    pub fn forget(&mut self, group: &str) {
        self.rows.retain(|row| row.group != group);
        self.notes.retain(|(other, _)| other != group);
    }

    /// A row without a rival.
    pub fn find(&self, group: &str, heading: &str, name: &str, column: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.group == group && row.first().key() == [heading, name, column, ""])
    }

    /// The rows of each heading of each group.
    pub fn by_heading(&self) -> Vec<Vec<&Row>> {
        grouped(&self.rows, |row| (&row.group, &row.first().heading))
    }

    /// The notes of some groups, as a list in Markdown.
    pub fn list_notes(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        let notes = self.notes.iter().filter(|(group, _)| is_wanted(group));
        notes.map(|(group, note)| format!("- {group}: {note}.\n")).collect()
    }
}

/// The rows of each key, in the order in which the keys first occur.
pub fn grouped<'r, K: Eq>(
    rows: impl IntoIterator<Item = &'r Row>,
    key: impl Fn(&'r Row) -> K,
) -> Vec<Vec<&'r Row>> {
    let mut groups: Vec<Vec<&Row>> = Vec::new();
    for row in rows {
        match groups.iter_mut().find(|rows| key(rows[0]) == key(row)) {
            Some(rows) => rows.push(row),
            None => groups.push(vec![row]),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Unit;

    #[test]
    fn passes_meet_in_their_row_and_only_a_repeated_group_is_replaced() {
        let mut results = Results::default();
        let sample = |column, value| Sample::new("W3", "get", Unit::PerSecond, value).in_column(column);
        for group in ["kept", "repeated"] {
            for (column, value) in [("a", 5.0), ("a", 1.0), ("b", 100.0), ("a", 2.0)] {
                results.add(group, sample(column, value));
                results.note(group, "a note");
            }
        }
        results.forget("repeated");
        results.add("repeated", sample("a", 9.0));
        let values = |group, name| results.find(group, "W3", name, "a").map(|row| row.values().show(0));
        assert_eq!(values("kept", "get").unwrap(), "2 (1 to 5)");
        assert_eq!(values("repeated", "get").unwrap(), "9 (9 to 9)");
        assert_eq!(values("kept", "put"), None);
        assert_eq!(results.list_notes(|_| true), "- kept: a note.\n");
        assert_eq!(Spread::of([4.0, 1.0, 2.0, 3.0]).unwrap().median, 2.5);
    }
}
