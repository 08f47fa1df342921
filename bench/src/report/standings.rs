//! Counts the rows of speed in which Pentad is first, and lists the others beside the bare limit.

use std::fmt::Write;

use super::collected::{Collected, Row};
use super::figures::{advantage, digits};
use super::targets::{ORDERED, best};
use crate::engines::EngineKind;
use crate::outcome::Unit;

/// Whether a row is a rate of the store, or the time of an open.
fn counts(row: &Row) -> bool {
    let is_rate = matches!(row.unit, Unit::PerSecond | Unit::MebibytesPerSecond);
    (is_rate || row.row.starts_with("open"))
        && !row.row.starts_with("bare")
        && !row.row.contains("processor time")
}

/// The section of the report; empty without a rival.
pub(super) fn section(collected: &Collected) -> String {
    let rivals = [ORDERED, &[EngineKind::SimdRDrive]].concat();
    let (mut rows, mut lost, mut lost_to_ordered, mut table) = (0, 0, 0, String::new());
    for set in collected.sets() {
        for row in set.rows.iter().filter(|row| counts(row)) {
            let Some(ours) = row.median(EngineKind::Pentad) else { continue };
            let Some((rival, ratio)) = best(row, ours, &rivals) else { continue };
            rows += 1;
            if ratio >= 1.0 {
                continue;
            }
            lost += 1;
            lost_to_ordered += usize::from(best(row, ours, ORDERED).is_some_and(|(_, ratio)| ratio < 1.0));
            let limit = || advantage(row.median(EngineKind::Limit)?, row.median(rival)?, row.unit);
            let (name, ratio, limit) = (rival.name(), digits(ratio), limit().map_or("-".to_owned(), digits));
            writeln!(table, "| {}, {}: {} | {name} | {ratio} | {limit} |", set.data, row.workload, row.row)
                .expect("text");
        }
    }
    if rows == 0 {
        return String::new();
    }
    format!(
        "### Standings\n\nOf {rows} rates and open times, Pentad is first in {}, and first among the ordered stores in {}.\n\n\
         | lost row | first | Pentad ÷ the first | bare limit ÷ the first |\n| --- | --- | --- | --- |\n{table}\n",
        rows - lost,
        rows - lost_to_ordered
    )
}

#[cfg(test)]
mod tests {
    use super::{Collected, EngineKind, Unit, section};
    use crate::data::{DataSet, Shape, Size};
    use crate::outcome::Outcome;

    #[test]
    fn the_limit_is_no_rival_and_a_longer_open_is_a_loss() {
        let data = DataSet { size: Size::V100, shape: Shape::Random16, quick: false, memory_part: None };
        let mut collected = Collected::default();
        for (kind, [get, load, open]) in [
            (EngineKind::Pentad, [2.0, 2.0, 2.0]),
            (EngineKind::Limit, [8.0, 8.0, 8.0]),
            (EngineKind::SimdRDrive, [1.0, 4.0, 9.0]),
            (EngineKind::Lmdb, [1.0, 1.0, 1.0]),
        ] {
            let mut outcome = Outcome::default();
            outcome.figure("W1", "get", Unit::PerSecond, get);
            outcome.figure("W1", "load", Unit::PerSecond, load);
            outcome.figure("W1", "open", Unit::Milliseconds, open);
            collected.add(data, kind, &["W1".to_owned()], outcome).unwrap();
        }
        let text = section(&collected);
        assert!(
            text.contains(
                "Of 3 rates and open times, Pentad is first in 1, and first among the ordered stores in 2"
            ),
            "{text}"
        );
        assert!(text.contains("load | simd-r-drive | 0.50 | 2.00 |"), "{text}");
    }
}
