//! Tests the check of folders with small crates: it finds every spelling of an upward use, and nothing else.

use super::{FILES_MAX, Order, findings};
use crate::tidy::Tree;

const ROOT: Order = Order { source: "src", folder: &[], modules: &["low", "high"] };
const LIB: &str = "mod high;\nmod low;\npub use high::{Store, Inner as Outer};\npub use low::Key;";

fn found(files: &[(&str, &str)], orders: &[Order]) -> Vec<String> {
    let found = findings(&Tree::of(files), orders);
    found.iter().map(|finding| format!("{}:{}: {}", finding.path, finding.line, finding.problem)).collect()
}

/// The findings if `code` is a file inside the lower of two modules.
fn found_in_low(code: &str) -> Vec<String> {
    let files = [
        ("src/lib.rs", LIB),
        ("src/high.rs", "use crate::low::Key;"),
        ("src/low/mod.rs", "mod file;\n#[cfg(test)]\nmod tests;"),
        ("src/low/file.rs", code),
        ("src/low/tests.rs", "use crate::high::Store;"),
    ];
    found(&files, &[ROOT])
}

#[test]
fn every_spelling_of_an_upward_use_is_found() {
    for code in [
        "use crate::high;",
        "use crate::high::*;",
        "use crate::{low::Key, high::Store};",
        "use crate::{Key, low::{self, A}, high::{self as other},};",
        "use super::super::high::Store;",
        "use crate::Store;",
        "use crate::{Key, Outer};",
        "fn f() { crate::high::open::<u8>(); }",
        "fn f() -> Vec<crate::Store> {}",
        "macro_rules! m { () => { $crate::high::open() } }",
        "mod inner { use super::super::super::Store; }",
        "mod inner { fn f() {} } use super::super::Store;",
        "#[cfg(not(test))] use crate::Store;",
        "#[cfg(any(test, feature = \"sim\"))] use crate::Store;",
        "#[cfg(test)] use a::{B, C}; use crate::Store;",
        "#[cfg(test)] mod tests { fn f() {} } use crate::Store;",
        "struct S { #[cfg(test)] a: u8, b: crate::Store }",
        "struct S { #[cfg(test)] a: u8 } use super::super::Store;",
    ] {
        let found = found_in_low(&format!("//! Head.\n{code}"));
        let expected = "src/low/file.rs:2: `low` must not use `high`";
        assert!(found.len() == 1 && found[0].starts_with(expected), "{code}: {found:?}");
    }
}

#[test]
fn comments_literals_tests_and_other_paths_pass() {
    for code in [
        "/// [`Store`](crate::Store)\n// use crate::high;\nconst A: &str = \"crate::high\";",
        "use crate::{Key, low::high};",
        "use super::high;",
        "use other::high::Store; use bytes; fn f() { bytes::Store::new(); }",
        "mod inner { use super::super::Store; }",
        "#[cfg(test)] mod tests { use crate::Store; }",
        "#[cfg(all(test, not(loom)))] #[inline] pub(crate) fn f<A, B>(a: A) -> crate::Store { crate::high::f() }",
    ] {
        assert_eq!(found_in_low(code), [""; 0], "{code}");
    }
}

#[test]
fn path_attributes_and_glob_reexports_are_followed() {
    let files = [
        ("src/lib.rs", "mod high;\n#[path = \"other/mod.rs\"]\nmod low;\npub use high::*;"),
        ("src/high.rs", ""),
        ("src/other/mod.rs", "mod file;"),
        ("src/other/file.rs", "use crate::Store;"),
    ];
    assert_eq!(found(&files, &[ROOT]), ["src/other/file.rs:1: `low` must not use `high` (crate::Store)"]);
}

#[test]
fn the_table_and_the_crate_must_have_the_same_modules() {
    let files = [
        ("src/lib.rs", "mod low;\nmod new;\n#[cfg(test)]\nmod tests;"),
        ("src/low.rs", ""),
        ("src/new.rs", ""),
        ("src/tests.rs", ""),
    ];
    assert_eq!(
        found(&files, &[ROOT]),
        ["src/new.rs:1: `new` has no layer", "xtask/src/layers/folders.rs:1: src has no module `high`"]
    );
}

#[test]
fn a_row_orders_the_subfolders_of_a_folder() {
    let order = Order { source: "src", folder: &["index"], modules: &["hash", "gc"] };
    let files = [
        ("src/lib.rs", "mod index;\npub use index::Report;"),
        ("src/index/mod.rs", "mod gc;\nmod hash;\nmod key;\nmod new;\npub use gc::Report;"),
        ("src/index/key.rs", "use super::gc;"),
        ("src/index/gc.rs", "use super::hash;"),
        ("src/index/hash/mod.rs", "mod a;\nmod b;"),
        ("src/index/hash/a.rs", "use crate::Report;"),
        ("src/index/hash/b.rs", "use crate::index::{self, key};\nfn f() { index::gc::run() }"),
        ("src/index/new/mod.rs", "mod file;"),
        ("src/index/new/file.rs", ""),
    ];
    assert_eq!(
        found(&files, &[order]),
        [
            "src/index/new/mod.rs:1: `new` has no layer",
            "src/index/hash/a.rs:1: `hash` must not use `gc` (crate::Report)",
            "src/index/hash/b.rs:2: `hash` must not use `gc` (index::gc::run)",
        ]
    );
}

#[test]
fn the_file_past_the_limit_of_a_folder_is_found() {
    let with = |folder: &str, count: usize| {
        let paths: Vec<String> = (0..count).map(|number| format!("{folder}/f{number}.rs")).collect();
        let files: Vec<(&str, &str)> = paths.iter().map(|path| (path.as_str(), "")).collect();
        found(&files, &[Order { source: "src", folder: &[], modules: &[] }])
    };
    assert_eq!(with("src/a", FILES_MAX), [""; 0]);
    assert_eq!(with("src/a", FILES_MAX + 1), ["src/a:1: 23 Rust files, 22 at most"]);
    assert_eq!(with("src", FILES_MAX + 1), ["src:1: 23 Rust files, 22 at most"]);
    assert_eq!(with("src/a/tests", FILES_MAX + 1), [""; 0]);
    assert_eq!(with("src2", FILES_MAX + 1), [""; 0]);
}
