//! Formats sizes, counts, rates, durations and times for the people who read the status page.

use std::time::{Duration, SystemTime};

use bytesize::ByteSize;
use thousands::Separable as _;

/// A size with its unit, for example `1.2 GiB`. Sizes below 1 KiB are exact.
pub(super) fn bytes(bytes: u64) -> String {
    ByteSize(bytes).to_string()
}

/// A number with commas between thousands.
pub(super) fn count(number: u64) -> String {
    number.separate_with_commas()
}

/// A rate per second: a whole number from 10 on, and a number with one decimal below that.
pub(super) fn rate(per_second: f64) -> String {
    if per_second >= 10.0 { per_second.round().separate_with_commas() } else { format!("{per_second:.1}") }
}

/// The upper bound of a bucket in the histogram of call durations. `None` stands for the calls beyond the
/// last bound, which is 10 seconds.
pub(super) fn at_most(duration: Option<Duration>) -> String {
    match duration {
        None => "over 10 s".to_owned(),
        Some(duration) if duration < Duration::from_millis(1) => format!("{} µs", duration.as_micros()),
        Some(duration) if duration < Duration::from_secs(1) => format!("{} ms", duration.as_secs_f64() * 1e3),
        Some(duration) => format!("{} s", duration.as_secs_f64()),
    }
}

/// Date and time in UTC, for example `2027-12-18 09:30:01`.
pub(super) fn time(at: SystemTime) -> String {
    humantime::format_rfc3339_seconds(at).to_string().replace('T', " ").replace('Z', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_a_unit_or_commas() {
        let shown = [0, 1_023, 1_024, 10 << 20, 1_023 << 20, (3 << 30) / 2, u64::MAX].map(bytes);
        assert_eq!(shown, ["0 B", "1023 B", "1.0 KiB", "10.0 MiB", "1023.0 MiB", "1.5 GiB", "16.0 EiB"]);
        assert_eq!([0, 999, 1_000, 1_234_567].map(count), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([0.0, 9.94, 1_234.4].map(rate), ["0.0", "9.9", "1,234"]);
    }

    #[test]
    fn durations_are_shown_in_the_unit_that_fits() {
        let reported =
            [Some(250), Some(2_500), Some(2_500_000), None].map(|us| at_most(us.map(Duration::from_micros)));
        assert_eq!(reported, ["250 µs", "2.5 ms", "2.5 s", "over 10 s"]);
    }
}
