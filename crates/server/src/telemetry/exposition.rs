//! The text format of Prometheus, version 0.0.4.
//!
//! Invariant: each metric has one header, followed by all its samples.

use std::fmt::{Display, Write as _};

use super::durations::Counted;

/// Metrics in text form.
#[derive(Debug, Default)]
pub struct Exposition {
    text: String,
}

/// One metric whose samples differ by their labels.
#[derive(Debug)]
pub struct Family<'e> {
    exposition: &'e mut Exposition,
    name: &'static str,
}

impl Exposition {
    /// Adds a value that can rise and fall.
    pub fn gauge(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.gauges(name, help).sample(&[], value);
    }

    /// Adds a value that may be missing.
    pub fn optional_gauge(&mut self, name: &'static str, help: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.gauge(name, help, value);
        }
    }

    /// Adds a value that only grows while the node runs. Its name ends in `_total`.
    pub fn counter(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.counters(name, help).sample(&[], value);
    }

    pub fn gauges(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, "gauge", help)
    }

    pub fn counters(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, "counter", help)
    }

    pub fn histograms(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, "histogram", help)
    }

    pub fn finish(self) -> String {
        self.text
    }

    fn family(&mut self, name: &'static str, kind: &str, help: &str) -> Family<'_> {
        let help = help.replace('\\', "\\\\").replace('\n', "\\n");
        self.line(format_args!("# HELP {name} {help}"));
        self.line(format_args!("# TYPE {name} {kind}"));
        Family { exposition: self, name }
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.text, "{line}").expect("a string takes what is written to it");
    }
}

impl Family<'_> {
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.exposition.line(format_args!("{}{} {value}", self.name, Labels(labels)));
    }

    /// Adds all series of a histogram with these labels.
    pub fn histogram(&mut self, labels: &[(&str, &str)], counted: &Counted) {
        let name = self.name;
        let mut sum = 0;
        for (bound, count) in counted.buckets() {
            sum += count;
            let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
            let labels: Vec<_> = labels.iter().copied().chain([("le", &*bound)]).collect();
            self.exposition.line(format_args!("{name}_bucket{} {sum}", Labels(&labels)));
        }
        self.exposition.line(format_args!("{name}_sum{} {}", Labels(labels), counted.sum().as_secs_f64()));
        self.exposition.line(format_args!("{name}_count{} {sum}", Labels(labels)));
    }
}

struct Labels<'l>(&'l [(&'l str, &'l str)]);

impl Display for Labels<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (place, (name, value)) in self.0.iter().enumerate() {
            f.write_str(if place == 0 { "{" } else { "," })?;
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            write!(f, "{name}=\"{value}\"")?;
        }
        f.write_str(if self.0.is_empty() { "" } else { "}" })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::telemetry::Durations;

    #[test]
    fn f24_what_stands_in_a_label_stays_in_it() {
        let mut exposition = Exposition::default();
        let mut family = exposition.gauges("a", "Help with a \\ and\na line.");
        family.sample(&[("address", "x\"} 1\nevil 2\\"), ("id", "3")], 0.5);
        assert_eq!(
            exposition.finish(),
            "# HELP a Help with a \\\\ and\\na line.\n# TYPE a gauge\na{address=\"x\\\"} 1\\nevil 2\\\\\",id=\"3\"} 0.5\n"
        );
    }

    #[test]
    fn a_histogram_counts_up_to_infinity() {
        let durations = Durations::default();
        durations.record(Duration::from_micros(20));
        durations.record(Duration::from_secs(20));
        let mut exposition = Exposition::default();
        exposition.histograms("h", "H.").histogram(&[("call", "get")], &durations.read());
        let text = exposition.finish();
        for line in [
            "h_bucket{call=\"get\",le=\"0.00001\"} 0",
            "h_bucket{call=\"get\",le=\"0.000025\"} 1",
            "h_bucket{call=\"get\",le=\"10\"} 1",
            "h_bucket{call=\"get\",le=\"+Inf\"} 2",
            "h_sum{call=\"get\"} 20.00002",
            "h_count{call=\"get\"} 2",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
