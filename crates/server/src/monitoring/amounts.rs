//! Formats numbers for people.

use std::time::{Duration, SystemTime};

/// Bytes with three digits and a unit, for example `1.20 GiB`.
pub(super) fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1_024 {
        return format!("{bytes} B");
    }
    let mut unit = 0;
    let mut scaled = as_float(bytes) / 1_024.0;
    while scaled >= 999.5 && unit + 1 < UNITS.len() {
        unit += 1;
        scaled /= 1_024.0;
    }
    let digits = if scaled < 9.995 { 2 } else { usize::from(scaled < 99.95) };
    format!("{scaled:.digits$} {}", UNITS[unit])
}

/// A number with commas between thousands.
pub(super) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A rate per second.
pub(super) fn rate(per_second: f64) -> String {
    match per_second {
        rate if rate >= 10.0 => {
            count(Duration::try_from_secs_f64(rate.round()).map_or(u64::MAX, |rate| rate.as_secs()))
        }
        rate => format!("{rate:.1}"),
    }
}

/// An upper bound for the duration of calls; `None` means longer than the last bucket.
pub(super) fn at_most(duration: Option<Duration>) -> String {
    match duration {
        None => "over 10 s".to_owned(),
        Some(duration) if duration < Duration::from_millis(1) => format!("{} µs", duration.as_micros()),
        Some(duration) if duration < Duration::from_secs(1) => format!("{} ms", duration.as_secs_f64() * 1e3),
        Some(duration) => format!("{} s", duration.as_secs_f64()),
    }
}

/// Date and time in UTC.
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
