//! `pentad copy`: copies one view of a store into another store. `export` to a URL uses [`copy_store`] too.
//!
//! The source and the target are each a directory, a cluster or a bucket. The steps are:
//!
//! 1. Check the target as far as possible before it is opened for writing. That open creates a directory, and
//!    with `--take-over` it shuts out the writer of a bucket.
//! 2. Open the target. Refuse it if it is the source, or if it has entries and `--force` is not given.
//! 3. Copy the key types of tables, and then the entries of each keyspace. Keys with a lease of etcd and
//!    expired entries are left out.
//! 4. Count the entries of each keyspace in the target, and compare them with the source.
//! 5. Report.
//!
//! `Place::held` opens its view at the first call and then keeps it, whereas `Place::extent` always reports
//! the present state.
//!
//! Invariants: the source is only read, unless `--at` copies an older commit back into its own store. A
//! refused copy writes nothing, and does not shut out the writer of a bucket.

use std::collections::HashSet;
use std::path::Path;
use std::time::Instant;

use pentad_client::security::TOKENS;
use pentad_engine::Store;
use pentad_etcd::{LEASES, leased_keys};
use pentad_keyspace::{Address, At, Bytes, Namespaces, Scan, View, escape_key, wait};
use serde_json::json;

use super::{copy_entries, key_types};
use crate::args::{AsOf, CopyArgs, Global, Reading};
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::loader::{Loaded, Loader};
use crate::place::session::{Access, Session};
use crate::real_path::real_path;
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::human;
use crate::text::human::counted;

/// The most entries in one commit.
const BATCH_ROWS: u64 = 1_000;

/// The advice after a copy that has failed half-way.
const INCOMPLETE: &str = "the target is incomplete; repeat the command with --force, or with an empty target \
                          if keys were deleted from the source since";

#[derive(Debug, Default)]
pub(crate) struct Copied {
    pub(crate) entries: u64,
    /// Bytes of keys and values.
    pub(crate) bytes: u64,
    pub(crate) namespaces: u64,
    /// The entries that are stored by hash only, without a key.
    prehashed: u64,
    /// The entries of the target afterwards, in the same keyspaces.
    target_entries: u64,
}

/// Copies a store, or the namespace of `--namespace`.
pub(crate) fn run(global: &Global, arguments: &CopyArgs) -> Result<()> {
    let [source, target] = super::sides::sessions(arguments, global)?;
    interrupt::watch()?;
    let begun = Instant::now();
    let as_of = AsOf { at: arguments.selection.at };
    let range = arguments.selection.range(global)?;
    let with_namespaces = global.namespace().is_none() && !arguments.no_namespaces;
    let (copied, sequence, has_changed) = source.read(Reading::default(), as_of, |from| {
        let sequence = from.held()?.sequence();
        let from = &from.selected(range, &arguments.selection);
        let target = target.aligned(arguments.alignment, from.store.as_ref().map(Store::alignment))?;
        let copied = copy_store(from, &target, with_namespaces, arguments.force)?;
        // A failure of this last request is ignored, because the copy is complete.
        let has_changed = as_of.at.is_none() && from.extent().is_ok_and(|now| now.sequence > sequence);
        Ok((copied, sequence, has_changed))
    })?;

    let mut output = Output::new();
    if global.json {
        output.json(&json!({
            "copied": copied.entries,
            "prehashed": copied.prehashed,
            "bytes": copied.bytes,
            "namespaces": copied.namespaces,
            "sequence": sequence,
            "target_entries": copied.target_entries,
            "seconds": begun.elapsed().as_secs_f64(),
        }))?;
    } else {
        output.line(&format!(
            "copied {} ({}) and {} as of commit {sequence} in {}; the target has {}",
            counted(copied.entries, "entry", "entries"),
            human::bytes(copied.bytes),
            counted(copied.namespaces, "namespace", "namespaces"),
            human::duration(begun.elapsed()),
            counted(copied.target_entries, "entry", "entries"),
        ))?;
        output.line(not_copied_note(as_of))?;
    }
    output.finish()?;
    if has_changed {
        warn(&format!("the source changed during the copy; the target lacks its commits after {sequence}"));
    }
    Ok(())
}

/// Tells the user what a copy leaves behind.
fn not_copied_note(as_of: AsOf) -> &'static str {
    if as_of.at.is_none() {
        "sequences, history and tokens are not copied; the source is unchanged"
    } else {
        "sequences, history and tokens are not copied"
    }
}

/// Copies the keys of `from.range` in the view of `from` into `target`. `with_namespaces` copies the
/// namespaces of the store too. `force` allows a target that has entries.
pub(crate) fn copy_store(
    from: &Place,
    target: &Session<'_>,
    with_namespaces: bool,
    force: bool,
) -> Result<Copied> {
    // This opens the view, so that all namespaces are read at the same commit.
    from.held()?;
    let names = names_of(from, with_namespaces)?;
    let leased = leased_keys_of(from, from.held()?, usize::MAX)?;
    for name in names.iter().map(String::as_str).chain([from.name()]) {
        key_types::selected_tables(from, name)?;
    }
    check_unopened_target(from, target, &names, with_namespaces, force)?;
    target.open(Access::Create, |into| {
        check_target(from, into, with_namespaces, force)?;
        let copied = copy_and_count(from, into, &names, &leased, force)?;
        warn_of_leased_keys(&leased);
        Ok(copied)
    })
}

/// Copies `from` and its namespaces `names` without the `leased` keys, and checks the counts in the target.
fn copy_and_count(
    from: &Place,
    into: &Place,
    names: &[String],
    leased: &HashSet<Bytes>,
    force: bool,
) -> Result<Copied> {
    key_types::copy_key_types(from, into, names)?;
    // The loader gathers the entries into commits. A copy prints no line when they have become durable.
    let acknowledgements = None;
    let mut loader = Loader::new(into, BATCH_ROWS, acknowledgements);
    let progress = Progress::new("copying", None);
    let target_time = wait(into.view(At::NOW))?.time();
    let added = copy_keyspaces(from, names, leased, target_time, &mut loader, &progress);
    // `finish` syncs the entries so far even if `added` is a failure, and then returns that failure.
    let finished = loader.finish(added);
    progress.clear();
    let (loaded, keyspaces) = finished.map_err(|failure| failure.after(INCOMPLETE.to_owned()))?;

    let mut copied = Copied {
        entries: loaded.entries,
        bytes: loaded.bytes,
        namespaces: names.len() as u64,
        ..Copied::default()
    };
    for CopiedKeyspace { name, source, entries, prehashed } in keyspaces {
        let target = keyspace_of(into, name)?;
        copied.target_entries += check_count(&source, &target, entries, force, &loaded)?;
        copied.prehashed += prehashed;
    }
    Ok(copied)
}

/// Tells the user that the `leased` keys were not copied, if there are any.
pub(crate) fn warn_of_leased_keys(leased: &HashSet<Bytes>) {
    if let Some(example) = leased.iter().min() {
        warn(&format!(
            "left out {} with a lease of etcd, such as {}; a lease cannot be copied, so write them again",
            counted(leased.len() as u64, "key", "keys"),
            escape_key(example)
        ));
    }
}

/// The checks before the target is opened for writing, which would create a directory or shut out a bucket's
/// writer.
fn check_unopened_target(
    from: &Place,
    target: &Session<'_>,
    names: &[String],
    with_namespaces: bool,
    force: bool,
) -> Result<()> {
    match &target.address {
        Address::Directory(path) => check_outside_source(from, path),
        Address::Bucket(_) => {
            // A reader fences nobody off, so the checks of the copy run once with a reader first.
            let checked = target.open(Access::Read, |into| {
                check_target(from, into, with_namespaces, force)?;
                // This refuses a table of another key type. The batch is not committed.
                key_types::definitions(from, into, names).map(drop)
            });
            match checked {
                // The copy will create the store or the namespace.
                Err(failure) if failure.is_missing() => Ok(()),
                checked => checked,
            }
        }
        // Connecting to a cluster fences nobody off, so `check_target` can wait until the target is open.
        Address::Cluster(_) => Ok(()),
    }
}

/// Refuses a target directory that is the directory of the source, or inside it. Only an older commit may
/// return into its own directory.
fn check_outside_source(from: &Place, target: &Path) -> Result<()> {
    let Some(source) = from.directory() else { return Ok(()) };
    let real_target = real_path(target)?;
    let real_source = real_path(source)?;
    if is_past(from) && real_target == real_source {
        return Ok(());
    }
    if real_target.starts_with(real_source) {
        let text = format!("cannot copy to {}: it is the source, or inside it", target.display());
        return Err(Failure::Refused(text));
    }
    Ok(())
}

/// One keyspace whose entries have gone to the loader.
pub(crate) struct CopiedKeyspace<'n> {
    /// The name of the namespace; `None` for the keyspace that the copy began with.
    name: Option<&'n String>,
    source: Place,
    /// The entries of the source without its leased keys. The count includes expired and prehashed entries.
    entries: u64,
    prehashed: u64,
}

/// Passes `from` and its namespaces `names` to the loader. Leaves out the `leased` keys of `from`, and all
/// entries that have expired at `target_time`.
pub(crate) fn copy_keyspaces<'n>(
    from: &Place,
    names: &'n [String],
    leased: &HashSet<Bytes>,
    target_time: u64,
    loader: &mut Loader<'_>,
    progress: &Progress,
) -> Result<Vec<CopiedKeyspace<'n>>> {
    let mut keyspaces = Vec::new();
    for name in [None].into_iter().chain(names.iter().map(Some)) {
        let source = keyspace_of(from, name)?;
        loader.enter(name.cloned())?;
        let mut keyed = 0;
        // The closure returns whether to copy a row. It counts an expired row although it leaves the row out,
        // because `check_count` excuses the expired rows itself, by a later clock.
        let prehashed = copy_entries(&source, loader, progress, &mut |row| {
            if name.is_none() && leased.contains(&row.key) {
                return false;
            }
            keyed += 1;
            // An expired entry would replace a later value of its key, and so delete it.
            row.deadline.is_none_or(|deadline| deadline > target_time)
        })?;
        keyspaces.push(CopiedKeyspace { name, source, entries: keyed + prehashed, prehashed });
    }
    Ok(keyspaces)
}

/// The existing namespace `name` of `place`, or without a name `place` itself.
fn keyspace_of(place: &Place, name: Option<&String>) -> Result<Place> {
    match name {
        Some(name) => place.part(name),
        None => Ok(place.clone()),
    }
}

/// At most `limit` keys of `from` that have a lease of etcd in `view`. Only the main keyspace has leases.
///
/// A copy of such a key would have no lease, so a lock would stay locked. If the token or the server does not
/// let this command read the leases, this warns and returns no keys.
pub(crate) fn leased_keys_of(from: &Place, view: &dyn View, limit: usize) -> Result<HashSet<Bytes>> {
    if !from.name().is_empty() {
        return Ok(HashSet::new());
    }
    // In a cluster, each leased key costs two requests.
    let leased = interrupt::wait(leased_keys(view, &from.range, limit))?;
    key_types::or_warn(leased, "if a key has a lease of etcd, it loses that lease and never expires")
}

/// The names of the namespaces of `place` that a copy takes; none unless `with_namespaces`.
///
/// The internal namespaces are left out: the tokens of one cluster must not open another cluster, a revoked
/// lease must not return, and the key types of tables are copied separately. Fails if damage may hide a name.
pub(crate) fn names_of(place: &Place, with_namespaces: bool) -> Result<Vec<String>> {
    let Namespaces { mut names, fault } =
        if with_namespaces { place.all_namespaces()?.of_users() } else { Namespaces::default() };
    names.retain(|name| name != TOKENS && name != LEASES);
    match fault {
        Some(fault) => Err(Failure::Damage(fault)),
        None => Ok(names),
    }
}

/// Whether the source is an older commit. Such a commit may be copied into its own store.
fn is_past(from: &Place) -> bool {
    matches!(from.at(), At::Commit(_))
}

/// Refuses a target that is the source, and without `force` a target that has entries.
fn check_target(from: &Place, into: &Place, with_namespaces: bool, force: bool) -> Result<()> {
    let refused = |why: &str| Err(Failure::Refused(format!("cannot copy to {}: {why}", into.shown)));
    let is_same_keyspace = from.store_id() == into.store_id() && from.name() == into.name();
    if is_same_keyspace && !is_past(from) {
        return refused("it is the source");
    }
    if force {
        return Ok(());
    }
    let mut entries = into.extent()?.entries;
    for name in names_of(into, with_namespaces)? {
        entries += into.part(&name)?.extent()?.entries;
    }
    if entries == 0 {
        return Ok(());
    }
    refused(&format!("it has {} already; --force adds to them", counted(entries, "entry", "entries")))
}

/// Returns the number of entries in `into` after a copy of the `copied` entries of `from`.
///
/// Fails if entries are missing that have not expired. Without `force` the target was empty, so surplus
/// entries fail the check too. For example, if `copied` is 10 and 2 of these entries have expired, the target
/// must have 8 to 10 entries, or with `force` at least 8.
fn check_count(from: &Place, into: &Place, copied: u64, force: bool, loaded: &Loaded) -> Result<u64> {
    let found = into.extent()?.entries;
    // Counting the expired entries takes a scan, so it happens only if entries seem to be missing.
    let expired = if found < copied { count_expired(from, into)? } else { 0 };
    let has_too_few = found + expired < copied;
    let has_too_many = !force && found > copied;
    if !has_too_few && !has_too_many {
        return Ok(found);
    }
    let within = match into.name() {
        "" => String::new(),
        name => format!(" in the namespace {}", escape_key(name.as_bytes())),
    };
    let cause = if found < copied && loaded.may_have_evicted {
        "it evicts entries at its size bound, so raise that"
    } else {
        "does another client write to it?"
    };
    Err(Failure::Incomplete(format!(
        "{} has {}{within} after a copy of {}; {cause}",
        into.shown,
        counted(found, "entry", "entries"),
        human::count(copied)
    )))
}

/// The number of entries in `from` that have expired by the clock of `into`.
fn count_expired(from: &Place, into: &Place) -> Result<u64> {
    let target_time = wait(into.view(At::NOW))?.time();
    let mut expired = 0;
    for row in from.rows(Scan { deadlines: true, ..Scan::keys(from.range.clone()) })? {
        if row?.deadline.is_some_and(|deadline| deadline <= target_time) {
            expired += 1;
        }
    }
    Ok(expired)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use pentad_keyspace::{Batch, KeyRange};
    use pentad_local_backend::Directory;

    use super::*;

    #[test]
    fn f19_the_count_excuses_expired_entries_and_no_others() {
        let directory = tempfile::tempdir().unwrap();
        let stores = ["from", "into"].map(|name| Store::open(directory.path().join(name)).unwrap());
        let [from, into] = stores
            .clone()
            .map(|store| Place::new(Arc::new(Directory::new(store)), String::new(), None, At::NOW));
        let put = |place: &Place, key: &str, seconds| {
            let mut batch = Batch::new();
            batch.put_expiring(key, "", Duration::from_secs(seconds));
            place.commit_blocking(batch).unwrap();
        };

        // The scan opens the view of the source, which then keeps both entries.
        put(&from, "lasting", 3_600);
        put(&from, "brief", 600);
        assert_eq!(from.rows(Scan::keys(KeyRange::ALL)).unwrap().count(), 2);

        // The clocks of both stores advance by 1,000 seconds, so only "brief" expires.
        for store in stores {
            let mut later = pentad_engine::Batch::new();
            later.always().at(pentad_engine::Timestamp(store.now().0 + 1_000 * 1_000_000_000));
            store.commit(later).unwrap();
        }

        // The results of the check after a copy of two entries, without and with `force`.
        let counts =
            || [false, true].map(|force| check_count(&from, &into, 2, force, &Loaded::default()).ok());
        // "lasting" is missing, and has not expired.
        assert_eq!(counts(), [None, None]);

        // Only the expired entry is missing.
        put(&into, "lasting", 3_600);
        assert_eq!(counts(), [Some(1), Some(1)]);

        // The target has more entries than were copied, which only `force` allows.
        for key in ["a", "b"] {
            put(&into, key, 3_600);
        }
        assert_eq!(counts(), [None, Some(3)]);
    }
}
