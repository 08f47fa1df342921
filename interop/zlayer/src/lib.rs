//! Pentad as the backend of the key-value store of zlayer.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod backend;

pub use backend::{Backend, KEYS_MAX, VALUE_BYTES_MAX, copy_to_backend};
