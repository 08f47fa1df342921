//! The targets of the cluster. They are relative to the same run: to the baselines of the machine, and to
//! etcd if it ran.

use std::fmt::Write;

use super::collected::{Collected, Column, Row, Sample};
use crate::report::digits;

/// One target.
struct Target {
    what: &'static str,
    bar: Bar,
    /// The measured figure, if the run has it.
    reached: fn(&Collected) -> Option<f64>,
}

enum Bar {
    AtMost(f64),
    AtLeast(f64),
}

const TARGETS: &[Target] = &[
    Target {
        what: "put, 1 caller, embedded: p50 ÷ (one sync + one round trip)",
        bar: Bar::AtMost(2.0),
        reached: |run| {
            let allowed = run.limit(|limits| limits.sync_p50_us + limits.round_trip_p50_us)?;
            Some(run.median(Column::Embedded, Row::PUT_ONE, p50)? / allowed)
        },
    },
    Target {
        what: "put, 1 caller, over the wire: p50 ÷ etcd's",
        bar: Bar::AtMost(1.0),
        reached: |run| {
            let etcd = run.median(Column::Etcd, Row::PUT_ONE, p50)?;
            Some(run.median(Column::Wire, Row::PUT_ONE, p50)? / etcd)
        },
    },
    Target {
        what: "put, 100 callers, embedded ÷ etcd",
        bar: Bar::AtLeast(3.0),
        reached: |run| speed(run, Column::Embedded, Row::PUT, Column::Etcd),
    },
    Target {
        what: "put, 100 callers, over the wire ÷ etcd",
        bar: Bar::AtLeast(2.0),
        reached: |run| speed(run, Column::Wire, Row::PUT, Column::Etcd),
    },
    Target {
        what: "linearizable read, 100 callers, over the wire ÷ etcd",
        bar: Bar::AtLeast(3.0),
        reached: |run| speed(run, Column::Wire, Row::LINEARIZABLE, Column::Etcd),
    },
    Target {
        what: "lease read, 100 callers, over the wire ÷ d-engine",
        bar: Bar::AtLeast(3.0),
        reached: |run| speed(run, Column::Wire, Row::LEASE, Column::DEngineWire),
    },
    Target {
        what: "eventual read, 100 callers, over the wire ÷ d-engine",
        bar: Bar::AtLeast(3.0),
        reached: |run| speed(run, Column::Wire, Row::EVENTUAL, Column::DEngineWire),
    },
    Target {
        what: "put, 100 callers, embedded ÷ d-engine",
        bar: Bar::AtLeast(1.3),
        reached: |run| speed(run, Column::Embedded, Row::PUT, Column::DEngineEmbedded),
    },
    Target {
        what: "linearizable read, 100 callers, embedded ÷ d-engine",
        bar: Bar::AtLeast(1.3),
        reached: |run| speed(run, Column::Embedded, Row::LINEARIZABLE, Column::DEngineEmbedded),
    },
    Target {
        what: "lease read, 100 callers, embedded ÷ d-engine",
        bar: Bar::AtLeast(4.0),
        reached: |run| speed(run, Column::Embedded, Row::LEASE, Column::DEngineEmbedded),
    },
    Target {
        what: "eventual read, 100 callers, embedded ÷ d-engine",
        bar: Bar::AtLeast(4.0),
        reached: |run| speed(run, Column::Embedded, Row::EVENTUAL, Column::DEngineEmbedded),
    },
    Target {
        what: "put of 16 KiB: bytes that a replica writes ÷ the value",
        bar: Bar::AtMost(1.3),
        reached: |run| run.median(Column::Embedded, Row::PUT_LONG, |sample| sample.written_bytes / 16_384.0),
    },
];

fn p50(sample: &Sample) -> f64 {
    sample.p50_us
}

fn speed(run: &Collected, ours: Column, row: Row, theirs: Column) -> Option<f64> {
    let per_second = |sample: &Sample| sample.per_second;
    Some(run.median(ours, row, per_second)? / run.median(theirs, row, per_second)?)
}

/// The table of the targets.
pub(super) fn table(run: &Collected) -> String {
    let mut text = "| target | wanted | reached | |\n| --- | --- | --- | --- |\n".to_owned();
    for Target { what, bar, reached } in TARGETS {
        let (wanted, meets): (String, Box<dyn Fn(f64) -> bool>) = match *bar {
            Bar::AtMost(most) => (format!("≤ {most}"), Box::new(move |reached| reached <= most)),
            Bar::AtLeast(least) => (format!("≥ {least} ×"), Box::new(move |reached| reached >= least)),
        };
        // Said aloud, because a target that is quietly left out looks like one that is met.
        let (reached, verdict) = match reached(run) {
            None => (String::new(), "**no figure**"),
            Some(reached) if meets(reached) => (digits(reached), "met"),
            Some(reached) => (digits(reached), "**missed**"),
        };
        writeln!(text, "| {what} | {wanted} | {reached} | {verdict} |").expect("text");
    }
    format!("{text}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::collected::Limits;

    #[test]
    fn a_bar_is_met_or_missed_or_has_no_figure() {
        let sample = |column, row, per_second, p50_us| Sample {
            column,
            row,
            per_second,
            p50_us,
            p99_us: 0.0,
            processor_us: 0.0,
            written_bytes: 0.0,
        };
        let limits =
            Limits { sync_p50_us: 70.0, sync_p99_us: 0.0, round_trip_p50_us: 30.0, round_trip_p99_us: 0.0 };
        let samples = vec![
            sample(Column::Embedded, Row::PUT_ONE, 1.0, 201.0),
            sample(Column::Wire, Row::LEASE, 90.0, 1.0),
            sample(Column::DEngineWire, Row::LEASE, 30.0, 1.0),
        ];
        let text = table(&Collected { limits: vec![limits], samples });
        assert!(text.contains("round trip) | ≤ 2 | 2.01 | **missed** |"), "{text}");
        assert!(text.contains("lease read, 100 callers, over the wire ÷ d-engine | ≥ 3 × | 3.00 | met |"));
        assert!(text.contains("embedded ÷ etcd | ≥ 3 × |  | **no figure** |"), "{text}");
    }
}
