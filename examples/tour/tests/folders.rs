//! Runs the tour on this repository, and on folders with awkward contents.

use std::fs;
use std::path::Path;
use std::process::Command;

use pentad_local_backend::Store;

/// Runs the tour in `directory`, and returns all that it prints.
fn tour(directory: &Path, arguments: &[&str], code: i32) -> String {
    let output =
        Command::new(env!("CARGO_BIN_EXE_tour")).args(arguments).current_dir(directory).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

/// The name and the length of each file in the store.
fn stored(directory: &Path) -> Vec<String> {
    let store = Store::open_read_only(directory.join("tour.pentad")).unwrap();
    let rows = store.prefix("file:").map(Result::unwrap);
    rows.map(|(key, value)| format!("{} {}", key["file:".len()..].escape_ascii(), value.len())).collect()
}

#[test]
fn the_first_command_of_the_readme_loads_this_repository() {
    let readme = include_str!("../../../README.md");
    let command = readme.lines().find(|line| line.starts_with("    cargo run")).unwrap();
    assert!(command.ends_with(concat!("-p ", env!("CARGO_PKG_NAME"))), "{command}");
    let directory = tempfile::tempdir().unwrap();
    assert!(tour(directory.path(), &[], 0).contains(command.trim()));
    assert!(stored(directory.path()).contains(&format!("README.md {}", readme.len())));
}

#[test]
fn a_second_run_follows_the_folder_and_leaves_out_its_own_store() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    for folder in [".git", "target", "src"] {
        fs::create_dir(root.join(folder)).unwrap();
        fs::write(root.join(folder).join("zero"), [0]).unwrap();
    }
    fs::write(root.join("empty"), "").unwrap();
    fs::write(root.join("long"), vec![7; 2_000_000]).unwrap();
    assert!(tour(root, &["."], 0).contains("equal to their files: 3 (2000001 bytes)"));
    assert_eq!(stored(root), ["empty 0", "long 2000000", "src/zero 1"]);

    fs::write(root.join("long"), "short").unwrap();
    fs::remove_file(root.join("empty")).unwrap();
    let report = tour(root, &["."], 0);
    for part in ["\"tour:runs\": 2", "swap: true", "outdated value: false", "log: 1, files in them: 2"] {
        assert!(report.contains(part), "{report}");
    }
    assert_eq!(stored(root), ["long 5", "src/zero 1"]);
    assert!(tour(root, &["tour.pentad"], 1).contains("it is a store"));
}

#[test]
fn a_missing_folder_gets_an_error_and_no_store() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    assert!(tour(root, &["missing"], 1).starts_with("tour: cannot load the folder missing: "));
    assert!(tour(root, &["one", "two"], 1).starts_with("usage"));
    assert!(!root.join("tour.pentad").exists());
    assert!(tour(root, &["."], 0).contains("equal to their files: 0"));
}

#[cfg(target_os = "linux")]
#[test]
fn links_odd_names_and_unreadable_files_do_not_stop_the_tour() {
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    symlink(".", root.join("loop")).unwrap();
    symlink("missing", root.join("dangling")).unwrap();
    fs::write(root.join(std::ffi::OsStr::from_bytes(b"\xff")), "odd").unwrap();
    fs::write(root.join("secret"), "").unwrap();
    fs::set_permissions(root.join("secret"), fs::Permissions::from_mode(0o000)).unwrap();
    let report = tour(root, &["."], 0);
    // The superuser can read every file.
    if fs::read(root.join("secret")).is_ok() {
        assert_eq!(stored(root), ["secret 0", "\\xff 3"]);
    } else {
        assert!(report.contains("secret\": Permission denied"), "{report}");
        assert_eq!(stored(root), ["\\xff 3"]);
    }
}
