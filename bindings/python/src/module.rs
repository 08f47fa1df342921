//! The names that the module exports to Python.

/// The compiled part of the package `pentad`.
// `process::fork` and `process::exit` rely on the GIL to keep a fork out of their critical sections.
#[pyo3::pymodule(gil_used = true)]
mod _pentad {
    use pyo3::prelude::*;

    #[pymodule_export]
    use crate::backup::continuous::ContinuousBackup;
    #[pymodule_export]
    use crate::backup::files::{backups, remove_backups, restore, verify_backups};
    #[pymodule_export]
    use crate::batch::Batch;
    #[pymodule_export]
    use crate::block_scope::BlockScope;
    #[pymodule_export]
    use crate::encoding::{_decode, _encode_key, _encode_value};
    #[pymodule_export]
    use crate::encryption::{change_encryption_key, new_encryption_key};
    #[pymodule_export]
    use crate::feed::{Feed, FeedBatch};
    #[pymodule_export]
    use crate::info::{BackupInfo, EntryInfo};
    #[pymodule_export]
    use crate::open::{_before_open, _unpickle, connect, in_memory, open};
    #[pymodule_export]
    use crate::process::exit::_close_all;
    #[pymodule_export]
    use crate::process::wakeups::_wakeups;
    #[pymodule_export]
    use crate::range::Range;
    #[pymodule_export]
    use crate::reader::Reader;
    #[pymodule_export]
    use crate::snapshot::Snapshot;
    #[pymodule_export]
    use crate::store::Store;
    #[pymodule_export]
    use crate::transaction::Transaction;
    #[pymodule_export]
    use crate::watch::{Change, Watch, WatchEvent};

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        // Registers the handlers for forks.
        crate::process::fork::register_handlers()?;
        crate::process::exit::prepare(module.py())?;
        crate::process::warnings::forward_to_logging();
        module.add("__version__", env!("CARGO_PKG_VERSION"))
    }
}
