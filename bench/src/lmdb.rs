//! Opens LMDB, for its adapter and for the small programs. That is unsafe as a whole: LMDB maps its file, and some
//! flags give up guarantees.
#![expect(unsafe_code, reason = "heed declares opening an environment and setting its flags unsafe")]

use std::path::Path;

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, WithoutTls};

/// The one, unnamed database of an environment.
pub type Rows<'e> = Database<'e, Bytes, Bytes>;

/// Opens the environment in `directory` with a map of `map_bytes`.
///
/// # Panics
///
/// With other flags than `NO_SYNC` and `NO_READ_AHEAD`.
pub fn open(directory: &Path, map_bytes: usize, flags: EnvFlags) -> heed::Result<Env<WithoutTls>> {
    assert!((EnvFlags::NO_SYNC | EnvFlags::NO_READ_AHEAD).contains(flags), "{flags:?} may be unsafe");
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    options.map_size(map_bytes);
    // SAFETY: `NO_READ_AHEAD` is only advice to the system. With `NO_SYNC` a power cut may damage the file, but nobody
    // opens it afterwards.
    unsafe { options.flags(flags) };
    // SAFETY: the directory belongs to this run; other processes change it only through LMDB and its locks, and no
    // other part of this one opens it.
    unsafe { options.open(directory) }
}

/// Opens the database of `environment`, and creates it if it is missing.
pub fn create_rows(environment: &Env<WithoutTls>) -> heed::Result<Rows<'_>> {
    let created = environment
        .create_databases_and_commit(environment.write_txn()?, |opener, transaction| {
            opener.create_database(transaction, None).map(CommitOrAbort::<_, ()>::Commit)
        })?;
    Ok(created.unwrap_commit())
}
