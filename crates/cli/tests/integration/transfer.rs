//! Tests `import`, `export` and `copy`, which move entries into and out of a store.

mod alignment;
mod columns;
pub(crate) mod copy;
#[cfg(target_os = "linux")]
mod evictions;
mod exports;
mod gzip;
#[cfg(unix)]
mod past;
mod round_trips;
mod rows;
mod simd_r_drive;
mod spreadsheets;
mod tree;
