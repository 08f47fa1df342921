//! Formats sizes, counts, rates, durations and times for the people who read the status page.

use std::time::{Duration, SystemTime};

/// A size with three significant digits and a unit, for example `1.20 GiB`. Sizes below 1 KiB are exact.
pub(super) fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1_024 {
        return format!("{bytes} B");
    }
    let mut unit = 0;
    let mut scaled = as_float(bytes) / 1_024.0;
    // The limits allow for rounding: 999.5 would print as 1000, 99.95 as 100.0, and 9.995 as 10.00.
    while scaled >= 999.5 && unit + 1 < UNITS.len() {
        unit += 1;
        scaled /= 1_024.0;
    }
    let decimals: usize = if scaled < 9.995 {
        2
    } else if scaled < 99.95 {
        1
    } else {
        0
    };
    format!("{scaled:.decimals$} {}", UNITS[unit])
}

/// A number with commas between thousands.
pub(super) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (place, digit) in digits.chars().enumerate() {
        let digits_left = digits.len() - place;
        if place > 0 && digits_left.is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A rate per second: a whole number from 10 on, and a number with one decimal below that.
pub(super) fn rate(per_second: f64) -> String {
    if per_second >= 10.0 {
        // `Duration` serves as a checked conversion from `f64` to `u64`.
        let rounded = Duration::try_from_secs_f64(per_second.round());
        count(rounded.map_or(u64::MAX, |rounded| rounded.as_secs()))
    } else {
        format!("{per_second:.1}")
    }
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

#[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
fn as_float(number: u64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_three_digits_and_a_unit() {
        let shown = [0, 1_023, 1_024, 10 << 20, 1_023 << 20, (3 << 30) / 2, u64::MAX].map(bytes);
        assert_eq!(shown, ["0 B", "1023 B", "1.00 KiB", "10.0 MiB", "1.00 GiB", "1.50 GiB", "16384 PiB"]);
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
