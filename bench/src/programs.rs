//! The shared code of the small programs in `src/bin`.

use std::io;

use tempfile::TempDir;

/// A directory beside the program, because the temporary directory may be in memory.
pub fn scratch_directory() -> io::Result<TempDir> {
    tempfile::tempdir_in(std::env::current_exe()?.with_file_name(""))
}

/// Different rows have different keys, in no order.
#[inline]
pub fn key_of(row: u64) -> [u8; 16] {
    (u128::from(pentad_engine::key_hash(&row.to_le_bytes())) << 64 | u128::from(row)).to_be_bytes()
}
