//! Opens a store or connects to a cluster for one verb.
//!
//! Invariant: a store that was opened is closed, and an error from closing is never lost: it becomes the
//! failure of the verb, or is added to it. Reading verbs open the store read-only and create nothing.

use std::path::Path;

use pentad_engine::{ErrorKind, Options, Sequence, Skipped, Snapshot, Store};

use crate::args::{AsOf, Global, Reading};
use crate::bucket;
use crate::error::{Failure, Result, not_there};
use crate::human;
use crate::node_directory::{check_writable, store_to_read};
use crate::output::warn;
use crate::place::{Alter, LocalAlter, LocalLook, Look, Remote};

/// Runs `work` on the place that the arguments name, for reading as of a commit or now.
pub(crate) fn look<T>(
    global: &Global,
    reading: Reading,
    as_of: AsOf,
    work: impl FnOnce(&dyn Look) -> Result<T>,
) -> Result<T> {
    let Some(endpoints) = global.endpoints() else {
        if reading.consistency.is_some() {
            return Err(Failure::Usage("--consistency is for a cluster, --endpoints HOST:PORT".to_owned()));
        }
        if let Some(url) = global.bucket()? {
            return match (reading.damaged, as_of.at) {
                (true, _) => Err(not_in_a_bucket("--damaged")),
                (_, Some(_)) => Err(not_in_a_bucket("--at")),
                _ => bucket::look(url, work),
            };
        }
        let name = global.store()?;
        return read_view(global, reading, as_of, |store, view| work(&LocalLook { store, view, name }));
    };
    if reading.damaged {
        return Err(only_with_a_directory("--damaged"));
    }
    let remote = Remote::connect(global.client(), endpoints, as_of.at)?.reading(reading.consistency);
    work(&remote.part(global.namespace(), false)?)
}

/// The same for work that needs the history, not only the list of commits.
pub(crate) fn look_back<T>(global: &Global, work: impl FnOnce(&dyn Look) -> Result<T>) -> Result<T> {
    if global.bucket()?.is_some() {
        return Err(not_in_a_bucket("--previous"));
    }
    match global.endpoints() {
        None => {
            let name = global.store()?;
            read_whole(global, |store| work(&LocalLook { store, view: &store.snapshot()?, name }))
        }
        Some(endpoints) => {
            work(&Remote::connect(global.client(), endpoints, None)?.part(global.namespace(), false)?)
        }
    }
}

/// Runs `work` on the place that the arguments name, for writing. Does not create a missing store.
pub(crate) fn alter<T>(global: &Global, work: impl FnOnce(&dyn Alter) -> Result<T>) -> Result<T> {
    if let Some(url) = global.bucket()? {
        return bucket::alter(url, false, work);
    }
    match global.endpoints() {
        None => {
            let name = global.store()?;
            change(global, |store| work(&LocalAlter { store, name }))
        }
        Some(endpoints) => {
            work(&Remote::connect(global.client(), endpoints, None)?.part(global.namespace(), false)?)
        }
    }
}

/// The same, but creates a missing store or namespace.
pub(crate) fn alter_or_create<T>(global: &Global, work: impl FnOnce(&dyn Alter) -> Result<T>) -> Result<T> {
    if let Some(url) = global.bucket()? {
        return bucket::alter(url, true, work);
    }
    match global.endpoints() {
        None => {
            let name = global.store()?;
            create(global, |store| work(&LocalAlter { store, name }))
        }
        Some(endpoints) => {
            work(&Remote::connect(global.client(), endpoints, None)?.part(global.namespace(), true)?)
        }
    }
}

/// The refusal of an option that applies only to files.
pub(crate) fn only_with_a_directory(option: &str) -> Failure {
    Failure::Usage(format!("{option} is for a store in a directory, --store DIR, and not for --endpoints"))
}

/// The refusal of something that a store on object storage does not have.
pub(crate) fn not_in_a_bucket(what: &str) -> Failure {
    Failure::Usage(format!("{what} is not available for a store on object storage"))
}

/// Runs `work` on an existing store, beside other readers. Opens a damaged store only if the user asked for
/// that, and then prints a warning.
pub(crate) fn read<T>(
    global: &Global,
    reading: Reading,
    work: impl FnOnce(&Store) -> Result<T>,
) -> Result<T> {
    let path = &*store_to_read(global.store()?)?;
    let refused = |error| unopened(global, path, error);
    if !reading.damaged {
        return run(&global.options().open_read_only(path).map_err(refused)?, |store| {
            work(&global.part_of(store)?)
        });
    }
    let store = global.options().open_damaged(path).map_err(refused)?;
    if let Some(warning) = warning(path, store.skipped()) {
        warn(&warning);
    }
    run(&store, |store| work(&global.part_of(store)?))
}

/// Runs `work` on a view of an existing store: as of a commit, or now.
pub(crate) fn read_view<T>(
    global: &Global,
    reading: Reading,
    as_of: AsOf,
    work: impl FnOnce(&Store, &Snapshot) -> Result<T>,
) -> Result<T> {
    match as_of.at {
        None => read(global, reading, |store| work(store, &store.snapshot()?)),
        Some(sequence) => read_whole(global, |store| work(store, &store.at(Sequence(sequence))?)),
    }
}

/// Runs `work` on an existing store with its whole history.
pub(crate) fn read_whole<T>(global: &Global, work: impl FnOnce(&Store) -> Result<T>) -> Result<T> {
    // Such an open indexes every version anyway, and a limit would refuse commits that `stats` calls readable.
    read_with(global, &global.options().whole_history(true).history_bytes(u64::MAX), work)
}

/// Runs `work` on an existing store that is opened for reading with `options`.
pub(crate) fn read_with<T>(
    global: &Global,
    options: &Options,
    work: impl FnOnce(&Store) -> Result<T>,
) -> Result<T> {
    let path = &*store_to_read(global.store()?)?;
    let store = options.open_read_only(path).map_err(|error| unopened(global, path, error))?;
    run(&store, |store| work(&global.part_of(store)?))
}

/// The failure for a store at `path` that cannot be opened for reading.
fn unopened(global: &Global, path: &Path, error: pentad_engine::Error) -> Failure {
    match global.store() {
        Ok(node) if error.kind() == ErrorKind::Locked && node != path => Failure::Refused(format!(
            "a node is running in {}; ask the cluster with --endpoints HOST:PORT, or stop the node first",
            node.display()
        )),
        _ => not_there(error),
    }
}

/// The warning for readers of a damaged store; `None` if nothing is missing.
fn warning(path: &Path, skipped: &[Skipped]) -> Option<String> {
    let mut missing = skipped.iter().filter(|skipped| !skipped.made_up_for);
    let first = missing.next()?;
    let places = missing.count() as u64 + 1;
    Some(format!(
        "{} is damaged and {} skipped, the first at {} offset {} ({}); values may be older than what was \
         acknowledged, and deleted keys may be back",
        path.display(),
        human::counted(places, "place is", "places are"),
        first.file.display(),
        first.offset,
        first.what,
    ))
}

/// Runs `work` on an existing store, as its only writer.
pub(crate) fn change<T>(global: &Global, work: impl FnOnce(&Store) -> Result<T>) -> Result<T> {
    let path = global.store()?;
    check_writable(path)?;
    let store = global.options().create(false).open(path).map_err(not_there)?;
    run(&store, |store| work(&global.part_of(store)?))
}

/// Runs `work` on a store, as its only writer. Creates the store if it is missing.
pub(crate) fn create<T>(global: &Global, work: impl FnOnce(&Store) -> Result<T>) -> Result<T> {
    let path = global.store()?;
    check_writable(path)?;
    let store = global.options().open(path)?;
    run(&store, |store| work(&global.made_part_of(store)?))
}

fn run<T>(store: &Store, work: impl FnOnce(&Store) -> Result<T>) -> Result<T> {
    let unread = store.stats().checkpoint_failure;
    if let Some(failure) = &unread {
        warn(&format!(
            "a checkpoint could not be read, so opening took longer; nothing is missing: {failure}"
        ));
    }
    let result = work(store);
    let closed = store.close();
    let unwritten = store.stats().checkpoint_failure.filter(|failure| Some(failure) != unread.as_ref());
    if let (Ok(()), Some(failure)) = (&closed, unwritten) {
        warn(&format!(
            "the store is sound, but the next open takes longer, for want of a checkpoint: {failure}"
        ));
    }
    match (result, closed) {
        (Ok(value), Ok(())) => Ok(value),
        (Ok(_), Err(error)) => Err(error.into()),
        (Err(failure), Ok(())) => Err(failure),
        (Err(failure), Err(error)) => {
            warn(&format!("the store did not close cleanly: {error}"));
            Err(failure)
        }
    }
}
