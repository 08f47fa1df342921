//! Converts keys to paths inside a directory, and back, for the format `dir`.
//!
//! The *tree* is the directory that is imported or exported. The key `a/b.txt` is the file `b.txt` in its
//! folder `a`, on every system. An import gets the key of each file from `key_of`. An export must `check`
//! each key, and only then gets its path from `path_of`.
//!
//! Invariant: a key that passes [`check`] names one file strictly inside any directory that it is joined to,
//! and [`key_of`] returns the same key for that file.

use std::ffi::OsStr;
use std::path::{Component, Path};

/// The longest file name in common file systems, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// The key of a path relative to the tree: its components, separated by `/`. `None` if the path is empty, or
/// has a component other than a name, such as `..`.
pub(crate) fn key_of(relative: &Path) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    for component in relative.components() {
        let Component::Normal(name) = component else {
            return None;
        };
        if !key.is_empty() {
            key.push(b'/');
        }
        key.extend_from_slice(name.as_encoded_bytes());
    }
    if key.is_empty() { None } else { Some(key) }
}

/// Checks that `key` is the path of a file inside a directory.
///
/// # Errors
///
/// The reason why the key is no such path. It continues a sentence about the key, as in "is empty".
pub(crate) fn check(key: &[u8]) -> Result<(), String> {
    if key.is_empty() {
        return Err("is empty".to_owned());
    }
    if key.starts_with(b"/") {
        return Err("begins with / and would leave the directory".to_owned());
    }
    if key.contains(&0) {
        return Err("contains a NUL, which is not allowed in a path".to_owned());
    }
    for name in key.split(|&byte| byte == b'/') {
        match name {
            b".." => return Err("contains .. and would leave the directory".to_owned()),
            b"." => return Err("contains ., which is not a file name".to_owned()),
            b"" => return Err("contains an empty name (a / at the end, or two in a row)".to_owned()),
            name if name.len() > NAME_BYTES_MAX => {
                return Err(format!(
                    "contains a name of {} bytes; the limit for file names is {NAME_BYTES_MAX}",
                    name.len()
                ));
            }
            name if cfg!(windows) => check_for_windows(name)?,
            _ => {}
        }
    }
    Ok(())
}

/// The keys of all directories around the file of `key`, outermost first: `a` and `a/b` for `a/b/c`.
pub(crate) fn directories(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = key.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    slashes.map(|(index, _)| &key[..index])
}

/// The path of a checked key, relative to the tree.
#[cfg(unix)]
pub(crate) fn path_of(key: &[u8]) -> &Path {
    use std::os::unix::ffi::OsStrExt as _;
    Path::new(OsStr::from_bytes(key))
}

/// The path of a checked key, relative to the tree.
#[cfg(not(unix))]
pub(crate) fn path_of(key: &[u8]) -> &Path {
    Path::new(OsStr::new(str::from_utf8(key).expect("`check` lets only text through here")))
}

/// Checks one component of a key by the rules of Microsoft's "Naming Files, Paths, and Namespaces".
fn check_for_windows(name: &[u8]) -> Result<(), String> {
    let name = str::from_utf8(name).map_err(|_| "is not UTF-8, which paths on Windows require")?;
    // The characters below the space are control characters.
    let is_reserved = |character: &char| *character < ' ' || r#"<>:"\|?*"#.contains(*character);
    if let Some(reserved) = name.chars().find(is_reserved) {
        return Err(format!("contains {reserved:?}, which Windows does not allow in a name"));
    }
    if name.ends_with(['.', ' ']) {
        return Err("contains a name that ends in a dot or a space, which Windows would remove".to_owned());
    }
    // A device keeps its meaning in any letter case, and with an extension: `con.txt` names the console.
    let before_extension = name.split('.').next().unwrap_or(name);
    let stem = before_extension.trim_end_matches(' ').to_ascii_uppercase();
    if is_windows_device(&stem) {
        return Err(format!("names the device {stem} on Windows"));
    }
    Ok(())
}

/// Whether Windows reserves `stem`, a name in capitals and without an extension, for a device.
fn is_windows_device(stem: &str) -> bool {
    if ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"].contains(&stem) {
        return true;
    }
    // A serial or parallel port has exactly one digit, which may be a superscript.
    let Some(number) = stem.strip_prefix("COM").or_else(|| stem.strip_prefix("LPT")) else { return false };
    matches!(number.parse::<char>(), Ok('0'..='9' | '¹' | '²' | '³'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn f25_keys_that_leave_the_directory_are_refused() {
        for key in ["..", "../a", "a/../b", "a/..", "/etc/passwd", "//a"] {
            assert!(check(key.as_bytes()).unwrap_err().contains("leave the directory"), "{key}");
        }
        // These keys stay inside, but name no file.
        for key in ["", ".", "./a", "a/.", "a//b", "a/", "a\0b", &"n".repeat(NAME_BYTES_MAX + 1)] {
            assert!(check(key.as_bytes()).is_err(), "{key:?}");
        }
    }

    #[test]
    fn f25_windows_refuses_devices_streams_and_names_that_it_would_change() {
        let devices = ["NUL", "con.txt", "aux .tar.gz", "Com1", "LPT².x", "CONOUT$"];
        for name in devices.into_iter().chain(["..\\a", "C:a", "a:stream", ".. ", "a.", "a?", "a\n"]) {
            assert!(check_for_windows(name.as_bytes()).is_err(), "{name:?}");
        }
        assert!(check_for_windows(b"\xff").is_err());

        // These names only resemble the refused ones.
        for name in ["null", "a.con", "COM", "COM10", ".git", "é b"] {
            check_for_windows(name.as_bytes()).unwrap();
        }
    }

    #[cfg(unix)]
    #[test]
    fn ordinary_and_odd_names_are_kept() {
        for key in ["a", ".gitignore", "a/b.c/d", "..a/b..", "...", "a b\n"] {
            check(key.as_bytes()).unwrap();
            assert_eq!(key_of(path_of(key.as_bytes())).unwrap(), key.as_bytes());
        }
    }

    #[test]
    fn directories_come_outermost_first() {
        assert!(directories(b"a/b/c").eq([&b"a"[..], b"a/b"]));
        assert_eq!(directories(b"a").count(), 0);
    }

    proptest! {
        #[test]
        fn f25_a_key_that_passes_names_a_place_inside(key in prop::collection::vec(prop::sample::select(&b"./a\0\xff"[..]), 0..8)) {
            if check(&key).is_ok() && (cfg!(unix) || str::from_utf8(&key).is_ok()) {
                prop_assert!(path_of(&key).components().all(|part| matches!(part, Component::Normal(_))));
                prop_assert_eq!(key_of(path_of(&key)), Some(key));
            }
        }
    }
}
