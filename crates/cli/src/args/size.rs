//! Parses sizes with units, such as `1GB` or `64 MiB`, for the arguments of the command.
//!
//! A size is a number and an optional unit. `kB`, `MB` and so on are powers of 1,000, and `KiB`, `MiB` and so
//! on are powers of 1,024. `bytesize` computes the size. This file first refuses what could be read in two
//! ways, such as `1G` or `1,500GB`.
//!
//! Invariant: every argument that takes bytes reads them here, and so takes every size that the command
//! prints.

use std::num::IntErrorKind;
use std::ops::RangeInclusive;

use bytesize::ByteSize;

use crate::text::human;

const EXPECTED: &str = "expected a number of bytes, or a size such as 500kB, 1.5GB or 64MiB";
const TOO_LARGE: &str = "a size must be below 16 EiB";
/// In many countries, `1,500 GB` means one and a half.
const AMBIGUOUS_COMMA: &str = "the comma is ambiguous; leave it out, or write a fraction with a point";

/// Parses a size, and rounds it down to whole bytes.
pub(super) fn bytes(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let text = text.trim_prefix('+');
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let number = number.trim_end();
    if matches!(&*unit.to_ascii_lowercase(), "" | "b" | "byte" | "bytes") {
        return plain_bytes(number);
    }
    match text.parse() {
        Err(_) if number.contains(',') => Err(AMBIGUOUS_COMMA.to_owned()),
        Err(_) => Err(EXPECTED.to_owned()),
        // Redis and Kubernetes read a bare letter as a power of 1,000, but Docker and systemd as one of 1,024.
        Ok(_) if unit.len() == 1 => {
            Err(format!("write {unit}B for powers of 1,000, or {unit}iB for powers of 1,024"))
        }
        // `bytesize` saturates.
        Ok(ByteSize(u64::MAX)) => Err(TOO_LARGE.to_owned()),
        Ok(ByteSize(size)) => Ok(size),
    }
}

/// Parses a whole number of bytes. Commas pass only as the command prints them, as in `1,023 bytes`.
fn plain_bytes(number: &str) -> Result<u64, String> {
    let problem = match number.replace(',', "").parse() {
        Ok(size) if !number.contains(',') || human::count(size) == number => return Ok(size),
        Ok(_) => AMBIGUOUS_COMMA,
        Err(error) if *error.kind() == IntErrorKind::PosOverflow => TOO_LARGE,
        Err(_) if number.contains('.') => "a number of bytes has no fraction; add a unit, as in 1.5GB",
        Err(_) => EXPECTED,
    };
    Err(problem.to_owned())
}

/// Parses a size for an argument that also takes `word`, such as `none`. The error names that word too.
pub(super) fn bytes_or(word: &str, text: &str) -> Result<u64, String> {
    bytes(text).map_err(|why| why.replacen("expected", &format!("expected `{word}` or"), 1))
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
        for size in (0..64).flat_map(|shift| [1 << shift, (1 << shift) - 1]) {
            let parsed = bytes(&human::bytes(size)).unwrap();
            // A printed size is rounded to one decimal.
            assert!(size.abs_diff(parsed) <= size / 20, "{size}: {parsed}");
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
