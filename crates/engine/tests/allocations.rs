//! Counts the commits that allocate. The allocator belongs to the process, so this test has a program of its own.

use std::alloc::System;

use cap::Cap;
use pentad_engine::env::Environment;
use pentad_engine::{Durability, Options};

#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

/// Each put once allocated eight times. Now only the growth of the indexes allocates.
#[test]
fn a_steady_stream_of_puts_seldom_allocates() {
    const PUTS: u32 = 4_000;
    let directory = tempfile::tempdir().unwrap();
    let environment = Environment { background: false, ..Environment::real() };
    let options = Options::new().durability(Durability::Os).environment(environment);
    let store = options.open(directory.path()).unwrap();
    let allocates = |number: &u32| {
        let before = HEAP.total_allocated();
        store.put((number % (PUTS / 2)).to_be_bytes(), &[7; 100]).unwrap();
        HEAP.total_allocated() > before
    };
    let allocating = (0..PUTS).filter(allocates).count();
    assert!(allocating < 100, "{allocating} of {PUTS} puts allocate");
}
