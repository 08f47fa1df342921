//! Sizes with units, such as `1GB` or `64 MiB`.
//!
//! Invariant: every argument that takes bytes reads them here, and so takes every size that the command prints.

use std::ops::RangeInclusive;

use crate::text::human;

const EXPECTED: &str = "expected a number of bytes, or a size such as 500kB, 1.5GB or 64MiB";
/// Further decimals are less than a byte in every unit.
const DECIMALS_MAX: usize = 19;

/// Parses a size, and rounds it down to whole bytes.
pub(super) fn bytes(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let number = number.trim_end();
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    let digits = whole.replace(',', "");
    if digits.is_empty() || !digits.bytes().chain(decimals.bytes()).all(|byte| byte.is_ascii_digit()) {
        return Err(EXPECTED.to_owned());
    }
    let scale = scale(unit)?;
    let too_large = || "a size must be below 16 EiB".to_owned();
    let units: u64 = digits.parse().map_err(|_| too_large())?;
    // In many countries, 1,500 GB means one and a half.
    if whole.contains(',') && (scale > 1 || human::count(units) != whole) {
        return Err("the comma is ambiguous; leave it out, or write a fraction with a point".to_owned());
    }
    if scale == 1 && number.contains('.') {
        return Err("a number of bytes has no fraction; add a unit, as in 1.5GB".to_owned());
    }
    let mut numerator = 0;
    let mut denominator = 1;
    for digit in decimals.bytes().take(DECIMALS_MAX) {
        numerator = numerator * 10 + u128::from(digit - b'0');
        denominator *= 10;
    }
    u64::try_from(u128::from(units) * scale + numerator * scale / denominator).map_err(|_| too_large())
}

/// Parses a size for an argument that also takes `word`, such as `none`. The error names that word too.
pub(super) fn bytes_or(word: &str, text: &str) -> Result<u64, String> {
    bytes(text).map_err(|why| why.replacen("expected", &format!("expected `{word}` or"), 1))
}

/// The bytes of one `unit`.
fn scale(unit: &str) -> Result<u128, String> {
    let lower = unit.to_ascii_lowercase();
    if matches!(&*lower, "" | "b" | "byte" | "bytes") {
        return Ok(1);
    }
    for (power, letter) in (1..).zip("kmgtpe".chars()) {
        match lower.strip_prefix(letter) {
            Some("b") => return Ok(1000_u128.pow(power)),
            Some("i" | "ib") => return Ok(1024_u128.pow(power)),
            // Redis and Kubernetes mean powers of 1,000 by it, Docker and systemd powers of 1,024.
            Some("") => {
                return Err(format!("write {unit}B for powers of 1,000, or {unit}iB for powers of 1,024"));
            }
            _ => {}
        }
    }
    Err(EXPECTED.to_owned())
}

/// A parser of the sizes in `range`.
pub(super) fn within<T: TryFrom<u64>>(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let size = bytes(text)?;
        if size < *range.start() {
            return Err(format!("the least size is {}", human::bytes(*range.start())));
        }
        match T::try_from(size) {
            Ok(fitting) if size <= *range.end() => Ok(fitting),
            _ => Err(format!("the largest size is {} bytes", human::count(*range.end()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, CommandFactory as _};

    use super::*;
    use crate::args::Arguments;

    #[test]
    fn units_are_decimal_or_binary_and_nothing_is_guessed() {
        for (text, size) in [
            ("+7", 7),
            ("18446744073709551615", u64::MAX),
            ("1GB", 1_000_000_000),
            ("1.1 kb", 1_100),
            ("64MiB", 64 << 20),
            ("0.5Gi", 512 << 20),
            ("1.99999999999999999999999999999999999999999EiB", (2 << 60) - 1),
        ] {
            assert_eq!(bytes(text), Ok(size), "{text}");
        }
        for text in ["", "GB", "-1", "1G", "1,5", "1,500GB", "1.000", "1e6", "1 2", "1.2.3MB", "16EiB", "1é"]
        {
            assert!(bytes(text).is_err(), "{text}");
        }
        let fits = ["1", "2", "1KiB", "1025"].map(|text| within::<u32>(2..=1024)(text).is_ok());
        assert_eq!(fits, [false, true, true, false]);
    }

    #[test]
    fn every_printed_size_parses() {
        for size in (0..64).flat_map(|shift| [1 << shift, u64::MAX >> shift]).chain([0]) {
            let parsed = bytes(&human::bytes(size)).unwrap();
            assert!(size - parsed <= size / 10, "{size}: {parsed}");
        }
    }

    #[test]
    fn every_argument_for_a_size_takes_units() {
        let mut commands = vec![Arguments::command()];
        let mut sizes = 0;
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            for argument in command.get_arguments() {
                let takes = |text: &str| {
                    let alone = Arg::new("value").value_parser(argument.get_value_parser().clone());
                    Command::new("test").arg(alone).try_get_matches_from(["test", text]).is_ok()
                };
                let is_number = ["1024", "1048576", "1073741824"].into_iter().any(takes) && !takes("text");
                let words = (argument.get_id(), argument.get_value_names(), argument.get_help());
                let words = format!("{words:?}").to_lowercase();
                if is_number && ["byte", "size", "memory", "length"].iter().any(|word| words.contains(word)) {
                    assert!(["1.0 KiB", "1.0 MiB", "1.0 GiB"].into_iter().any(takes), "{words}");
                    sizes += 1;
                }
            }
        }
        assert!(sizes >= 9, "{sizes}");
    }
}
