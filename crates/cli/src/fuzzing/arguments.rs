//! Fuzzes command lines.
//!
//! Properties: a line is accepted, or refused with a message; and the bytes of a key or value have one
//! meaning.

use std::ffi::{OsStr, OsString};

use clap::Parser as _;
use pentad_engine::fuzzing::Source;

use crate::args::{Arguments, Global, Verb};
use crate::text::escape::{escape, unescape};

/// More words than any verb takes, except `del`.
const WORDS_MAX: usize = 24;

/// Splits the input at NULs, which no operating system permits in an argument.
pub(super) fn parse(source: &mut Source<'_>) {
    let words = source.rest().split(|&byte| byte == 0).take(WORDS_MAX).map(word);
    let arguments = match Arguments::try_parse_from(std::iter::once(OsString::from("pentad")).chain(words)) {
        Ok(arguments) => arguments,
        Err(refusal) => {
            assert!(!refusal.to_string().is_empty());
            assert!([0, 2].contains(&refusal.exit_code()), "{refusal}");
            return;
        }
    };
    let Arguments { global, verb } = &arguments;
    match verb {
        Verb::Get(arguments) => bytes(global, &arguments.key),
        Verb::Put(arguments) => {
            bytes(global, &arguments.key);
            // Every value is accepted unless it is declared as escaped.
            let taken = |value: &OsString| global.value("value", value, false).is_ok();
            assert!(arguments.value.iter().all(taken));
        }
        Verb::Del(arguments) => {
            for key in &arguments.keys {
                bytes(global, key);
            }
        }
        Verb::Scan(arguments) => {
            for key in [&arguments.prefix, &arguments.from, &arguments.to].into_iter().flatten() {
                bytes(global, key);
            }
        }
        Verb::Import(arguments) => assert!((1..=1_000_000).contains(&arguments.batch)),
        _ => {}
    }
}

#[cfg(unix)]
fn word(bytes: &[u8]) -> OsString {
    use std::os::unix::ffi::OsStrExt as _;
    OsStr::from_bytes(bytes).to_owned()
}

#[cfg(not(unix))]
fn word(bytes: &[u8]) -> OsString {
    String::from_utf8_lossy(bytes).into_owned().into()
}

fn bytes(global: &Global, argument: &OsStr) {
    match global.bytes("key", argument) {
        Ok(bytes) if global.raw => assert_eq!(bytes, argument.as_encoded_bytes()),
        Ok(bytes) => assert_eq!(unescape(escape(&bytes).as_bytes()), Ok(bytes)),
        Err(refusal) => {
            assert!(!global.raw && refusal.to_string().contains("backslash"), "{refusal}");
        }
    }
}
