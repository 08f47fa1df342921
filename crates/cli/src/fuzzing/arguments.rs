//! Fuzzes the parser of command lines. The fuzzer's bytes become the words after `pentad`, and no verb runs.
//!
//! Properties: clap accepts the line, or refuses it with a message. Each key on an accepted line stands for
//! one sequence of bytes, or is refused for an invalid or ambiguous escape.

use std::ffi::{OsStr, OsString};

use clap::Parser as _;
use pentad_engine::fuzzing::Source;

use crate::args::{Arguments, Global, Verb};
use crate::text::escape::{escape, unescape};

/// More words than any verb takes, except `del`.
const WORDS_MAX: usize = 24;

/// The exit codes of clap: 0 after it has shown the help or the version, and 2 for a wrong command line.
const CLAP_EXIT_CODES: [i32; 2] = [0, 2];

/// Parses the rest of `source` as a command line. NULs separate the words, because no operating system
/// permits a NUL in an argument.
pub(super) fn parse(source: &mut Source<'_>) {
    let words = source.rest().split(|&byte| byte == 0).take(WORDS_MAX).map(word);
    let line = std::iter::once(OsString::from("pentad")).chain(words);
    match Arguments::try_parse_from(line) {
        Ok(arguments) => check_arguments(&arguments),
        Err(refusal) => {
            assert!(!refusal.to_string().is_empty());
            assert!(CLAP_EXIT_CODES.contains(&refusal.exit_code()), "{refusal}");
        }
    }
}

fn check_arguments(parsed: &Arguments) {
    let Arguments { global, verb } = parsed;
    match verb {
        Verb::Get(arguments) => check_key(global, &arguments.key),
        Verb::Put(arguments) => {
            check_key(global, &arguments.key);
            for value in arguments.value.iter().filter(|value| !value.as_encoded_bytes().contains(&b'\\')) {
                assert_eq!(global.value("value", value).unwrap(), value.as_encoded_bytes());
            }
        }
        Verb::Del(arguments) => {
            for key in &arguments.keys {
                check_key(global, key);
            }
        }
        Verb::Scan(arguments) => {
            for key in [&arguments.prefix, &arguments.from, &arguments.to].into_iter().flatten() {
                check_key(global, key);
            }
        }
        // The parser must enforce the range of `--batch`.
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

/// With `--raw`, a key must be taken as typed. Otherwise its bytes must survive escaping and unescaping, and
/// only a backslash may cause a refusal.
fn check_key(global: &Global, argument: &OsStr) {
    match global.bytes("key", argument) {
        Ok(bytes) if global.raw => assert_eq!(bytes, argument.as_encoded_bytes()),
        Ok(bytes) => assert_eq!(unescape(escape(&bytes).as_bytes()), Ok(bytes)),
        Err(refusal) => {
            assert!(!global.raw && refusal.to_string().contains("backslash"), "{refusal}");
        }
    }
}
