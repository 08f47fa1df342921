//! Formats numbers and lists for people: 1,234,567; 12.3 MiB; 1.6 s.

use std::time::Duration;

use bytesize::{ByteSize, KIB};
use pentad_keyspace::escape_key;
use thousands::Separable as _;

/// A count with commas between groups of three digits.
pub(crate) fn count(number: u64) -> String {
    number.separate_with_commas()
}

/// A count and its noun: "1 entry", "2,000 entries".
pub(crate) fn counted(number: u64, one: &str, many: &str) -> String {
    format!("{} {}", count(number), if number == 1 { one } else { many })
}

/// A number of bytes: "12.3 MiB", or below 1 KiB "1,023 bytes".
pub(crate) fn bytes(number: u64) -> String {
    if number < KIB { counted(number, "byte", "bytes") } else { ByteSize(number).to_string() }
}

/// A duration: "1.6 s", or below one second "250 ms". The shortest result is "1 ms".
pub(crate) fn duration(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis().max(1))
    } else {
        format!("{:.1} s", time.as_secs_f64())
    }
}

/// The rate per second; 0 if no time has passed.
pub(crate) fn per_second(number: u64, time: Duration) -> u64 {
    let nanoseconds = time.as_nanos();
    if nanoseconds == 0 {
        return 0;
    }
    u64::try_from(u128::from(number) * 1_000_000_000 / nanoseconds).unwrap_or(u64::MAX)
}

/// The first three names of a list, escaped: "a, b, c, …".
pub(crate) fn first_names(names: &[String]) -> String {
    const NAMES_SHOWN: usize = 3;
    let mut shown: Vec<_> =
        names.iter().take(NAMES_SHOWN).map(|name| escape_key(name.as_bytes()).to_string()).collect();
    if names.len() > NAMES_SHOWN {
        shown.push("…".to_owned());
    }
    shown.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_grouped_by_three() {
        assert_eq!(count(0), "0");
        assert_eq!(count(999), "999");
        assert_eq!(count(1_000), "1,000");
        assert_eq!(count(u64::MAX), "18,446,744,073,709,551,615");
        assert_eq!(counted(1, "entry", "entries"), "1 entry");
    }

    #[test]
    fn bytes_take_the_largest_unit_that_fits() {
        assert_eq!(bytes(1), "1 byte");
        assert_eq!(bytes(1_023), "1,023 bytes");
        assert_eq!(bytes(1_024), "1.0 KiB");
        assert_eq!(bytes(3 << 30), "3.0 GiB");
        assert_eq!(bytes((1 << 20) - 1), "1.0 MiB");
        assert_eq!(bytes(u64::MAX), "16.0 EiB");
    }

    #[test]
    fn rates_survive_extreme_times() {
        assert_eq!(per_second(10, Duration::ZERO), 0);
        assert_eq!(per_second(10, Duration::from_millis(500)), 20);
        assert_eq!(per_second(u64::MAX, Duration::from_nanos(1)), u64::MAX);
    }
}
