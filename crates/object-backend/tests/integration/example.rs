//! Compares the example with that of the local backend: a program moves to a bucket by one changed line.

const LOCAL: &str = include_str!("../../../local-backend/examples/five_interfaces.rs");
const OBJECT: &str = include_str!("../../examples/one_changed_line.rs");

/// The lines of a program without the description at its top.
fn code(program: &str) -> Vec<&str> {
    program.lines().filter(|line| !line.starts_with("//!")).collect()
}

#[test]
fn the_example_differs_from_that_of_the_local_backend_in_one_line() {
    let (local, object) = (code(LOCAL), code(OBJECT));
    assert_eq!(local.len(), object.len());
    let changed: Vec<_> = local.iter().zip(&object).filter(|(local, object)| local != object).collect();
    assert_eq!(changed.len(), 1, "{changed:#?}");
    assert!(changed[0].0.contains("LocalBackend::open") && changed[0].1.contains("ObjectBackend::open"));
}
