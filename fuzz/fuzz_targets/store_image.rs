//! The files of a store made of bytes, and everything that can be done with a store.
#![no_main]

use std::alloc::System;

use cap::Cap;

/// An input has at most a few KiB. A larger allocation means that a decoder trusted a length, so the process
/// aborts and the fuzzer saves the input.
#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, 256 << 20);

libfuzzer_sys::fuzz_target!(|input: &[u8]| pentad_engine::fuzzing::store_image(input));
