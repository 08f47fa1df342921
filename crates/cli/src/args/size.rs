//! Parses sizes with units, such as `1GB` or `64 MiB`, for the arguments of the command.
//!
//! A size is a number and an optional unit. `kB`, `MB` and so on are powers of 1,000, and `KiB`, `MiB` and so
//! on are powers of 1,024. The parser refuses what could be read in two ways, such as `1G` or `1,500GB`. It
//! computes with integers, so large sizes are exact.
//!
//! Invariant: every argument that takes bytes reads them here, and so takes every size that the command
//! prints.

use std::ops::RangeInclusive;

use crate::text::human;

const EXPECTED: &str = "expected a number of bytes, or a size such as 500kB, 1.5GB or 64MiB";
const TOO_LARGE: &str = "a size must be below 16 EiB";
/// The parser ignores decimals beyond this many, because they are worth less than a byte in every unit.
const DECIMALS_MAX: usize = 19;

/// Parses a size, and rounds it down to whole bytes.
pub(super) fn bytes(text: &str) -> Result<u64, String> {
    // Split `+1.5 GB` into the whole part `1`, the decimals `5` and the unit `GB`.
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    let unit_start = text.find(char::is_alphabetic).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let number = number.trim_end();
    let (whole_part, decimals) = number.split_once('.').unwrap_or((number, ""));
    let whole_digits = whole_part.replace(',', "");
    if whole_digits.is_empty() || !has_only_digits(&whole_digits) || !has_only_digits(decimals) {
        return Err(EXPECTED.to_owned());
    }

    let unit_bytes = bytes_per_unit(unit)?;
    let whole_units: u64 = whole_digits.parse().map_err(|_| TOO_LARGE.to_owned())?;
    let is_plain_bytes = unit_bytes == 1;
    if whole_part.contains(',') {
        // In many countries, `1,500 GB` means one and a half. So commas pass only as the command itself
        // prints them, as in `1,023 bytes`.
        let is_as_printed = is_plain_bytes && human::count(whole_units) == whole_part;
        if !is_as_printed {
            return Err("the comma is ambiguous; leave it out, or write a fraction with a point".to_owned());
        }
    }
    if is_plain_bytes && number.contains('.') {
        return Err("a number of bytes has no fraction; add a unit, as in 1.5GB".to_owned());
    }

    let size = u128::from(whole_units) * unit_bytes + bytes_of_fraction(decimals, unit_bytes);
    u64::try_from(size).map_err(|_| TOO_LARGE.to_owned())
}

fn has_only_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The bytes in `0.decimals` of a unit, rounded down. `decimals` must have only digits.
fn bytes_of_fraction(decimals: &str, unit_bytes: u128) -> u128 {
    let mut numerator: u128 = 0;
    let mut denominator: u128 = 1;
    for digit in decimals.bytes().take(DECIMALS_MAX) {
        numerator = numerator * 10 + u128::from(digit - b'0');
        denominator *= 10;
    }
    numerator * unit_bytes / denominator
}

/// Parses a size for an argument that also takes `word`, such as `none`. The error names that word too.
pub(super) fn bytes_or(word: &str, text: &str) -> Result<u64, String> {
    bytes(text).map_err(|why| why.replacen("expected", &format!("expected `{word}` or"), 1))
}

/// The bytes of one `unit`, whose letters may have any case.
fn bytes_per_unit(unit: &str) -> Result<u128, String> {
    let lower = unit.to_ascii_lowercase();
    if matches!(&*lower, "" | "b" | "byte" | "bytes") {
        return Ok(1);
    }
    // The letters stand for kilo, mega, giga, tera, peta and exa.
    for (power, letter) in (1..).zip("kmgtpe".chars()) {
        match lower.strip_prefix(letter) {
            Some("b") => return Ok(1000_u128.pow(power)),
            Some("i" | "ib") => return Ok(1024_u128.pow(power)),
            // A bare letter is ambiguous. Redis and Kubernetes read it as a power of 1,000, but Docker and
            // systemd as a power of 1,024.
            Some("") => {
                return Err(format!("write {unit}B for powers of 1,000, or {unit}iB for powers of 1,024"));
            }
            _ => {}
        }
    }
    Err(EXPECTED.to_owned())
}

/// A parser for clap that accepts only the sizes in `range`, and returns them as the integer type `T`.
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
            // Rounded down to one byte below 2 EiB.
            ("1.99999999999999999999999999999999999999999EiB", (2 << 60) - 1),
        ] {
            assert_eq!(bytes(text), Ok(size), "{text}");
        }

        // Malformed, ambiguous, or too large.
        for text in ["", "GB", "-1", "1G", "1,5", "1,500GB", "1.000", "1e6", "1 2", "1.2.3MB", "16EiB", "1é"]
        {
            assert!(bytes(text).is_err(), "{text}");
        }

        // Both ends of a range are included.
        let fits = ["1", "2", "1KiB", "1025"].map(|text| within::<u32>(2..=1024)(text).is_ok());
        assert_eq!(fits, [false, true, true, false]);
    }

    #[test]
    fn every_printed_size_parses() {
        // Zero, each power of two, and each number just below one.
        for size in (0..64).flat_map(|shift| [1 << shift, u64::MAX >> shift]).chain([0]) {
            let parsed = bytes(&human::bytes(size)).unwrap();
            // A printed size is rounded down to one decimal, so it loses at most a tenth.
            assert!(size - parsed <= size / 10, "{size}: {parsed}");
        }
    }

    /// Whether the value parser of `argument` accepts `text`.
    fn accepts(argument: &Arg, text: &str) -> bool {
        let alone = Arg::new("value").value_parser(argument.get_value_parser().clone());
        Command::new("test").arg(alone).try_get_matches_from(["test", text]).is_ok()
    }

    /// An argument counts as a size if it takes a number, and its name or its help speaks of a size. Each
    /// check tries three magnitudes, because an argument may have limits.
    #[test]
    fn every_argument_for_a_size_takes_units() {
        let mut commands = vec![Arguments::command()];
        let mut size_arguments = 0;
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            for argument in command.get_arguments() {
                let accepts_any = |texts: [&str; 3]| texts.iter().any(|text| accepts(argument, text));
                let is_number = accepts_any(["1024", "1048576", "1073741824"]) && !accepts(argument, "text");
                let names_and_help = (argument.get_id(), argument.get_value_names(), argument.get_help());
                let description = format!("{names_and_help:?}").to_lowercase();
                let mentions_size =
                    ["byte", "size", "memory", "length"].iter().any(|word| description.contains(word));
                if is_number && mentions_size {
                    assert!(accepts_any(["1.0 KiB", "1.0 MiB", "1.0 GiB"]), "{description}");
                    size_arguments += 1;
                }
            }
        }
        // The test would show nothing if the search missed the arguments.
        assert!(size_arguments >= 9, "{size_arguments}");
    }
}
