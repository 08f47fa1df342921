//! `undo`: restores the entries that one commit has deleted.
//!
//! The batch log names the deleted keys, and the view before the commit has their values. [`changes`] reads that log,
//! and [`restorer`] writes the entries.
//!
//! Invariant: a key that any later commit has written stays as it is. So a repeated undo changes nothing twice.

mod changes;
mod restorer;

use std::collections::BTreeSet;
use std::sync::Arc;

use pentad_engine::Sequence;
use pentad_keyspace::{At, Blocking, Bytes, ErrorKind, KeyRange, Scan, Values, View, wait};
use serde_json::json;

use self::changes::each_commit;
use self::restorer::{CHUNK_KEYS, Counts, Restorer, each_row};
use crate::args::{Global, UndoArgs};
use crate::error::{Failure, Result};
use crate::evictions::Evictions;
use crate::interrupt;
use crate::output::{Output, warn};
use crate::place::Place;
use crate::progress::Progress;
use crate::session::{Access, Session};
use crate::text::human::counted;
use crate::verbs::copy::names_of;

/// The undo of one commit.
struct Undo<'a> {
    /// The main keyspace.
    root: &'a Place,
    commit: u64,
    prefix: Option<Bytes>,
    progress: Progress,
}

pub(crate) fn run(global: &Global, arguments: &UndoArgs) -> Result<()> {
    if global.bucket()?.is_some() {
        return Err(Failure::Usage(
            "a bucket keeps no older commits, so only a backup can undo one".to_owned(),
        ));
    }
    let commit = arguments.commit;
    let prefix = global.key("--prefix", arguments.prefix.as_deref())?;
    interrupt::watch()?;
    let session =
        Session { namespace: None, options: global.options().admit_shared(), ..Session::of(global)? };
    let mut counts = Counts::default();
    let undone = session.open(Access::Write, |root| {
        let undo = Undo { root, commit, prefix, progress: Progress::new("restoring", None) };
        let evictions = Evictions::of(root);
        let restored = undo.restore_all(global.namespace(), &mut counts);
        undo.progress.clear();
        evictions.report(root);
        let synced = wait(root.sync());
        restored.and(synced.map_err(Failure::from))
    });
    let restored = counted(counts.restored, "entry", "entries");
    match undone {
        Err(failure) if counts.restored > 0 => Err(failure.after(format!(
            "{restored} came back; the same command restores the rest while the store retains commit {commit}"
        ))),
        Err(Failure::Store(error)) if error.kind() == ErrorKind::NotRetained => {
            Err(Failure::Store(error.context(format!("cannot undo commit {commit}"))))
        }
        Err(failure) => Err(failure),
        Ok(()) if counts == Counts::default() => Err(Failure::Absent(format!(
            "commit {commit} has deleted no key here; if it concerns a namespace that is gone, add --namespace NAME"
        ))),
        Ok(()) => report(global, commit, counts),
    }
}

fn report(global: &Global, commit: u64, counts: Counts) -> Result<()> {
    let Counts { restored, written_since, expired, leased, retyped, .. } = counts;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({
            "restored": restored,
            "written_since": written_since,
            "expired": expired,
            "leased": leased,
            "retyped": retyped,
        }))?;
    } else {
        output.line(&format!(
            "restored {} that commit {commit} deleted",
            counted(restored, "entry", "entries")
        ))?;
    }
    output.finish()?;
    for (keys, reason) in [
        (written_since, "written since"),
        (expired, "expired since"),
        (leased, "with a lease of etcd"),
        (retyped, "of tables that have another key type now"),
    ] {
        if keys > 0 {
            warn(&format!("left out {} {reason}", counted(keys, "key", "keys")));
        }
    }
    Ok(())
}

impl Undo<'_> {
    /// Restores the entries that the commit has deleted. Without a `namespace` or a prefix, it searches all namespaces.
    fn restore_all(&self, namespace: Option<&str>, counts: &mut Counts) -> Result<()> {
        if let Some(name) = namespace
            && let Some(before) = self.view_in_same_namespace(name)?
        {
            // A token for this namespace cannot read the main keyspace. The view shows that the commit exists.
            wait(self.place(name, false)?.view(At::Commit(self.commit)))?;
            return self.restore_logged(name, before, counts);
        }
        let mut names = BTreeSet::from([namespace.unwrap_or_default().to_owned()]);
        // These views keep their entries while the undo writes.
        let after = wait(self.root.view(At::Commit(self.commit)))?;
        let before = wait(self.root.view(At::Commit(self.commit - 1)))?;
        if namespace.is_none() && self.prefix.is_none() {
            names.extend(names_of(self.root, true)?);
            if let Some(store) = &self.root.store {
                names.extend(store.namespaces_dropped_by(Sequence(self.commit))?);
            }
        }
        // The writes of the undo may push the commit out of the batch log, so the search comes first.
        // The namespaces in `logged` still exist, so the log lists their deleted keys. The namespaces in `dropped` were
        // dropped by the commit or since.
        let mut logged = Vec::new();
        let mut dropped = Vec::new();
        for name in &names {
            let Some(before) = wait(before.namespace(name))? else { continue };
            if self.view_in_same_namespace(name)?.is_none() {
                // A view shows a namespace that was created later as empty, as after the first run of this undo.
                let after = match wait(after.namespace(name))? {
                    Some(after) if self.has_entries(&*after)? => Some(after),
                    _ => None,
                };
                dropped.push((name, before, after));
            } else if names.len() == 1 || self.has_deletes_in(name)? {
                logged.push((name, before));
            }
        }
        for (name, before) in logged {
            self.restore_logged(name, before, counts)?;
        }
        for (name, before, after) in dropped {
            self.restore_missing(name, before, after, counts)?;
        }
        Ok(())
    }

    fn has_entries(&self, view: &dyn View) -> Result<bool> {
        let first_row =
            Blocking(view.scan(Scan { limit: 1, ..Scan::keys(self.range()) })).next().transpose()?;
        if first_row.is_some() {
            return Ok(true);
        }
        if self.range() != KeyRange::ALL {
            return Ok(false);
        }
        // A scan does not find the entries without a key.
        let newest = Blocking(view.newest_first(Values::None, 1)).next().transpose()?;
        Ok(newest.is_some())
    }

    fn has_deletes_in(&self, name: &str) -> Result<bool> {
        let mut has_deletes = false;
        each_commit(
            &self.place(name, false)?,
            self.prefix.as_ref(),
            self.commit..=self.commit,
            &mut |changes| {
                has_deletes |= changes.iter().any(|change| change.value.is_none());
                Ok(())
            },
        )?;
        Ok(has_deletes)
    }

    /// The view before the commit, unless that commit or a later one has dropped the namespace.
    fn view_in_same_namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        let Some(namespace) = wait(self.root.namespace(name, false))? else { return Ok(None) };
        match wait(namespace.view(At::Commit(self.commit - 1))) {
            Ok(view) => Ok(Some(view)),
            Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn place(&self, name: &str, create: bool) -> Result<Place> {
        let place = if name.is_empty() { self.root.clone() } else { self.root.part(name, create)? };
        Ok(place.limited_to(self.range()))
    }

    fn range(&self) -> KeyRange {
        self.prefix.as_ref().filter(|prefix| !prefix.is_empty()).map_or(KeyRange::ALL, KeyRange::prefix)
    }

    /// The restorer in `slot`. It is created at its first use, because that reads all later commits.
    fn restorer_in<'s, 'r>(
        &'r self,
        slot: &'s mut Option<Restorer<'r>>,
        place: &'r Place,
        before: &'r dyn View,
    ) -> Result<&'s mut Restorer<'r>> {
        match slot {
            Some(restorer) => Ok(restorer),
            None => Ok(slot.insert(Restorer::new(self, place, before)?)),
        }
    }

    /// Restores the keys that the batch log lists as deleted.
    fn restore_logged(&self, name: &str, before: Arc<dyn View>, counts: &mut Counts) -> Result<()> {
        let place = self.place(name, false)?;
        let mut restorer = None;
        each_commit(&place, self.prefix.as_ref(), self.commit..=self.commit, &mut |changes| {
            let deleted = changes.into_iter().filter(|change| change.value.is_none());
            let mut keys = Vec::from_iter(deleted.map(|change| change.key));
            keys.sort_unstable();
            keys.dedup();
            for keys in keys.chunks(CHUNK_KEYS) {
                self.restorer_in(&mut restorer, &place, &*before)?.restore(keys, counts)?;
            }
            Ok(())
        })
    }

    /// Restores the keys of a dropped namespace that `before` has and `after` lacks. The log lists no keys of such a
    /// namespace.
    fn restore_missing(
        &self,
        name: &str,
        before: Arc<dyn View>,
        after: Option<Arc<dyn View>>,
        counts: &mut Counts,
    ) -> Result<()> {
        let place = self.place(name, true)?;
        // Most commits have not touched a namespace that was dropped later.
        let mut restorer = None;
        if after.is_none() {
            counts.namespaces += 1;
            self.restorer_in(&mut restorer, &place, &*before)?.restore_prehashed(counts)?;
        }
        let mut rows = Blocking(before.scan(Scan::keys(self.range()))).peekable();
        while rows.peek().is_some() {
            let keys = rows.by_ref().take(CHUNK_KEYS).map(|row| Ok(row?.key));
            let mut keys = keys.collect::<Result<Vec<_>>>()?;
            if let Some(after) = &after {
                let mut kept = BTreeSet::new();
                each_row(&**after, &keys, Values::None, &mut |row| {
                    kept.insert(row.key);
                    Ok(())
                })?;
                keys.retain(|key| !kept.contains(key));
            }
            if !keys.is_empty() {
                self.restorer_in(&mut restorer, &place, &*before)?.restore(&keys, counts)?;
            }
        }
        Ok(())
    }
}
