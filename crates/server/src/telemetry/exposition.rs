//! Writes metrics in the text format of Prometheus, version 0.0.4, for the HTTP route `/metrics`.
//!
//! `gauge` and `counter` add a metric with a single sample. `gauges`, `counters` and `histograms` write only
//! the header of a metric, and return a `Family` to which the caller adds samples with labels:
//!
//! ```text
//! # HELP pentad_build_info The version of the running program.
//! # TYPE pentad_build_info gauge
//! pentad_build_info{version="1.2.3"} 1
//! ```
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

    /// Adds a gauge if it has a value. Otherwise not even its header appears.
    pub fn optional_gauge(&mut self, name: &'static str, help: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.gauge(name, help, value);
        }
    }

    /// Adds a value that only grows while the node runs. Its name ends in `_total`.
    pub fn counter(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.counters(name, help).sample(&[], value);
    }

    /// Begins a gauge whose samples have labels.
    pub fn gauges(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, "gauge", help)
    }

    /// Begins a counter whose samples have labels.
    pub fn counters(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, "counter", help)
    }

    /// Begins a histogram whose series have labels.
    pub fn histograms(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, "histogram", help)
    }

    pub fn finish(self) -> String {
        self.text
    }

    /// Writes the header of a metric. The format needs backslashes and line breaks in the help to be escaped.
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
    /// Adds one sample. Each label is a name and a value.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.exposition.line(format_args!("{}{} {value}", self.name, Labels(labels)));
    }

    /// Adds all series of a histogram with these labels: its buckets, its sum and its count.
    pub fn histogram(&mut self, labels: &[(&str, &str)], counted: &Counted) {
        let name = self.name;
        // A bucket of Prometheus counts all durations up to its bound, which it has in the label `le`.
        let mut cumulative_count = 0;
        for (bound, count) in counted.buckets() {
            cumulative_count += count;
            let bound_text = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
            let bucket_labels: Vec<_> = labels.iter().copied().chain([("le", &*bound_text)]).collect();
            self.exposition.line(format_args!("{name}_bucket{} {cumulative_count}", Labels(&bucket_labels)));
        }
        self.exposition.line(format_args!("{name}_sum{} {}", Labels(labels), counted.sum().as_secs_f64()));
        self.exposition.line(format_args!("{name}_count{} {cumulative_count}", Labels(labels)));
    }
}

/// Displays labels as `{a="1",b="2"}` with escaped values, or as nothing if there are none.
struct Labels<'l>(&'l [(&'l str, &'l str)]);

impl Display for Labels<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (index, (name, value)) in self.0.iter().enumerate() {
            f.write_str(if index == 0 { "{" } else { "," })?;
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
        // Without escaping, this value would end its sample, and begin a metric called `evil`.
        family.sample(&[("address", "x\"} 1\nevil 2\\"), ("id", "3")], 0.5);
        assert_eq!(
            exposition.finish(),
            "# HELP a Help with a \\\\ and\\na line.\n# TYPE a gauge\n\
             a{address=\"x\\\"} 1\\nevil 2\\\\\",id=\"3\"} 0.5\n"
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
        // The 20 µs count in every bucket from 25 µs on. The 20 s exceed all bounds, and count only in
        // `+Inf`.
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
