//! The steps of a copy: check the target, copy one view of the source, count, report.
//!
//! Invariants: the source is only read, unless an older commit returns into it. A refused copy writes nothing, and does not fence off the writer of a
//! bucket.

use std::collections::HashSet;
use std::time::Instant;

use pentad_client::security::TOKENS;
use pentad_engine::Store;
use pentad_etcd::{LEASES, leased_keys};
use pentad_keyspace::{Address, At, Bytes, Namespaces, Scan, View, escape_key, wait};
use serde_json::json;

use super::{copy_entries, key_types};
use crate::args::{AsOf, CopyArgs, Global, Reading};
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::loader::{Loaded, Loader};
use crate::output::{Output, warn};
use crate::place::Place;
use crate::progress::Progress;
use crate::real_path::real_path;
use crate::session::{Access, Session};
use crate::text::human;
use crate::text::human::counted;

/// The most entries in one commit.
const BATCH_ROWS: u64 = 1_000;

/// The result of a copy.
#[derive(Debug, Default)]
pub(crate) struct Copied {
    pub(crate) entries: u64,
    /// Bytes of keys and values.
    pub(crate) bytes: u64,
    pub(crate) namespaces: u64,
    prehashed: u64,
    /// The entries of the target afterwards, in the same keyspaces.
    found: u64,
}

/// Copies a store, or the namespace of `--namespace`.
pub(crate) fn run(global: &Global, arguments: &CopyArgs) -> Result<()> {
    let [source, target] = arguments.sessions(global)?;
    interrupt::watch()?;
    let begun = Instant::now();
    let as_of = AsOf { at: arguments.selection.at };
    let range = arguments.selection.range(global)?;
    let is_whole = global.namespace().is_none() && !arguments.no_namespaces;
    let (copied, sequence, has_changed) = source.read(Reading::default(), as_of, |from| {
        let sequence = from.held()?.sequence();
        let from = &from.limited_to(range);
        let target = arguments.alignment.apply(target, from.store.as_ref().map(Store::alignment))?;
        let copied = copy_store(from, &target, is_whole, arguments.force)?;
        // The copy is complete, also if the source no longer answers.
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
            "target_entries": copied.found,
            "seconds": begun.elapsed().as_secs_f64(),
        }))?;
    } else {
        output.line(&format!(
            "copied {} ({}) and {} as of commit {sequence} in {}; the target has {}",
            counted(copied.entries, "entry", "entries"),
            human::bytes(copied.bytes),
            counted(copied.namespaces, "namespace", "namespaces"),
            human::duration(begun.elapsed()),
            counted(copied.found, "entry", "entries"),
        ))?;
        output.line(match as_of.at {
            None => "sequences, history and tokens are not copied; the source is unchanged",
            Some(_) if !is_whole => "sequences and history are not copied",
            Some(_) => "sequences, history and tokens are not copied; a namespace that was dropped since needs --namespace",
        })?;
    }
    output.finish()?;
    if has_changed {
        warn(&format!("the source changed during the copy; the target lacks its commits after {sequence}"));
    }
    Ok(())
}

/// Copies the view of `from` into `target`, with its namespaces if `is_whole`. `force` allows a target with entries.
pub(crate) fn copy_store(from: &Place, target: &Session<'_>, is_whole: bool, force: bool) -> Result<Copied> {
    from.held()?;
    let names = names_of(from, is_whole)?;
    let leased = leased_keys_of(from, from.held()?, usize::MAX)?;
    check_unopened_target(from, target, &names, is_whole, force)?;
    target.open(Access::Create, |into| {
        check_target(from, into, is_whole, force)?;
        key_types::copy_key_types(from, into, &names)?;
        let mut loader = Loader::new(into, BATCH_ROWS, None);
        let progress = Progress::new("copying", None);
        let now = wait(into.view(At::NOW))?.time();
        let fed = copy_keyspaces(from, &names, &leased, now, &mut loader, &progress);
        let loaded = loader.finish(fed);
        progress.clear();
        let (loaded, keyspaces) = loaded.map_err(|failure| failure.after(INCOMPLETE.to_owned()))?;
        let mut copied = Copied {
            entries: loaded.entries,
            bytes: loaded.bytes,
            namespaces: names.len() as u64,
            ..Copied::default()
        };
        for CopiedKeyspace { name, source, entries, prehashed } in keyspaces {
            let into = keyspace_of(into, name)?;
            copied.found += check_count(&source, &into, entries, force, &loaded)?;
            copied.prehashed += prehashed;
        }
        if let Some(example) = leased.iter().min() {
            warn(&format!(
                "left out {} with a lease of etcd, such as {}; a lease cannot be copied, so write them again",
                counted(leased.len() as u64, "key", "keys"),
                escape_key(example)
            ));
        }
        Ok(copied)
    })
}

/// The checks before the target is opened for writing, which would create a directory or fence off a bucket's writer.
fn check_unopened_target(
    from: &Place,
    target: &Session<'_>,
    names: &[String],
    is_whole: bool,
    force: bool,
) -> Result<()> {
    let check_bucket = |into: &Place| {
        check_target(from, into, is_whole, force)?;
        key_types::records(from, into, names)
    };
    match (&target.address, from.directory()) {
        (Address::Directory(path), Some(source))
            if is_past(from) && real_path(path)? == real_path(source)? =>
        {
            Ok(())
        }
        (Address::Directory(path), Some(source)) if real_path(path)?.starts_with(real_path(source)?) => {
            let text = format!("cannot copy to {}: it is the source, or inside it", path.display());
            Err(Failure::Refused(text))
        }
        (Address::Bucket(_), _) => match target.open(Access::Read, check_bucket) {
            Err(failure) if failure.is_missing() => Ok(()),
            checked => checked.map(drop),
        },
        _ => Ok(()),
    }
}

/// One keyspace whose entries have gone to the loader.
struct CopiedKeyspace<'n> {
    /// The name of the namespace; `None` for the keyspace that the copy began with.
    name: Option<&'n String>,
    source: Place,
    /// The entries of the source without its leased keys. The count includes expired and prehashed entries.
    entries: u64,
    prehashed: u64,
}

/// Passes `from` and its namespaces `names` to the loader. Leaves out the `leased` keys of `from`, and all entries that
/// have expired at `now`.
fn copy_keyspaces<'n>(
    from: &Place,
    names: &'n [String],
    leased: &HashSet<Bytes>,
    now: u64,
    loader: &mut Loader<'_>,
    progress: &Progress,
) -> Result<Vec<CopiedKeyspace<'n>>> {
    let mut keyspaces = Vec::new();
    for name in [None].into_iter().chain(names.iter().map(Some)) {
        let source = keyspace_of(from, name)?;
        loader.enter(name.cloned())?;
        let mut keys = 0;
        let prehashed = copy_entries(&source, loader, progress, &mut |row| {
            if name.is_none() && leased.contains(&row.key) {
                return false;
            }
            keys += 1;
            // An expired entry would replace a later value of its key, and so delete it.
            row.deadline.is_none_or(|deadline| deadline > now)
        })?;
        keyspaces.push(CopiedKeyspace { name, source, entries: keys + prehashed, prehashed });
    }
    Ok(keyspaces)
}

/// The existing namespace `name` of `place`, or without a name `place` itself.
fn keyspace_of(place: &Place, name: Option<&String>) -> Result<Place> {
    match name {
        Some(name) => place.part(name, false),
        None => Ok(place.clone()),
    }
}

/// The keys of `from` that have a lease of etcd. Only the main keyspace has leases.
///
/// A copy of such a key would have no lease, so a lock would stay locked.
pub(crate) fn leased_keys_of(from: &Place, view: &dyn View, limit: usize) -> Result<HashSet<Bytes>> {
    if !from.name().is_empty() {
        return Ok(HashSet::new());
    }
    let leased = wait(leased_keys(view, &from.range, limit));
    key_types::or_warn(leased, "if a key has a lease of etcd, it loses that lease and never expires")
}

const INCOMPLETE: &str = "the target is incomplete; repeat the command with --force, or with an empty target if keys \
                          were deleted from the source since";

/// The namespaces of `place`, or none unless `is_whole`. The tokens of one cluster must not open another one,
/// and a revoked lease must not return.
pub(crate) fn names_of(place: &Place, is_whole: bool) -> Result<Vec<String>> {
    let Namespaces { mut names, fault } = if is_whole {
        wait(place.namespaces(place.consistency()))?.of_users()
    } else {
        Namespaces::default()
    };
    names.retain(|name| name != TOKENS && name != LEASES);
    fault.map_or(Ok(names), |fault| Err(Failure::Damage(fault)))
}

/// Whether the source is an older commit. Such a commit may be copied into its own store.
fn is_past(from: &Place) -> bool {
    matches!(from.at(), At::Commit(_))
}

/// Refuses a target that is the source, and without `force` a target that has entries.
fn check_target(from: &Place, into: &Place, is_whole: bool, force: bool) -> Result<()> {
    let refused = |why: &str| Err(Failure::Refused(format!("cannot copy to {}: {why}", into.shown)));
    if from.store_id() == into.store_id() && from.name() == into.name() && !is_past(from) {
        return refused("it is the source");
    }
    if force {
        return Ok(());
    }
    let mut entries = into.extent()?.entries;
    for name in names_of(into, is_whole)? {
        entries += into.part(&name, false)?.extent()?.entries;
    }
    if entries == 0 {
        return Ok(());
    }
    refused(&format!("it has {} already; --force adds to them", counted(entries, "entry", "entries")))
}

/// Counts the entries of `into`. Fails if there are fewer than the `copied` entries that have not expired, or, without
/// `force`, more than `copied`.
fn check_count(from: &Place, into: &Place, copied: u64, force: bool, loaded: &Loaded) -> Result<u64> {
    let found = into.extent()?.entries;
    let mut expired = 0;
    if found < copied {
        let now = wait(into.view(At::NOW))?.time();
        for row in from.rows(Scan { deadlines: true, ..Scan::keys(from.range.clone()) })? {
            expired += u64::from(row?.deadline.is_some_and(|deadline| deadline <= now));
        }
    }
    if found + expired >= copied && (force || found <= copied) {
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
        put(&from, "lasting", 3_600);
        put(&from, "brief", 600);
        assert_eq!(from.rows(Scan::keys(KeyRange::ALL)).unwrap().count(), 2);
        for store in stores {
            let mut later = pentad_engine::Batch::new();
            later.always().at(pentad_engine::Timestamp(store.now().0 + 1_000 * 1_000_000_000));
            store.commit(later).unwrap();
        }
        let counts =
            || [false, true].map(|force| check_count(&from, &into, 2, force, &Loaded::default()).ok());
        assert_eq!(counts(), [None, None]);
        put(&into, "lasting", 3_600);
        assert_eq!(counts(), [Some(1), Some(1)]);
        for key in ["a", "b"] {
            put(&into, key, 3_600);
        }
        assert_eq!(counts(), [None, Some(3)]);
    }
}
