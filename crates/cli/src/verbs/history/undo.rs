//! `undo`: restores the entries that one commit has deleted.
//!
//! The values come from `before`, a view of the store just before that commit. The undo has two steps:
//!
//! 1. It finds the namespaces in which the commit may have deleted keys. The main keyspace counts as the
//!    namespace with the empty name.
//! 2. It finds the deleted keys of each namespace, and passes them to a `Restorer`, which writes their
//!    entries again as new commits.
//!
//! The way to find the keys depends on the fate of the namespace:
//!
//! | the namespace | its deleted keys | restored by |
//! | --- | --- | --- |
//! | has *survived* since before the commit | the batch log lists them | `restore_surviving` |
//! | was *dropped*, by the commit or later | `before` has them, and `after` does not | `restore_dropped` |
//!
//! The batch log lists no keys of a dropped namespace. `after` is the view just after the commit. In the log,
//! a delete is a change without a value.
//!
//! Invariant: a key that any later commit has written stays as it is. So an undo can safely be repeated.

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
use crate::place::evictions::Evictions;
use crate::place::session::{Access, Session};
use crate::place::{Place, has_entries};
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::human::counted;
use crate::verbs::copy::names_of;

/// The undo of one commit.
struct Undo<'a> {
    /// The main keyspace, through which the undo opens the namespaces.
    root: &'a Place,
    /// The sequence of the commit to undo. It is at least 1.
    commit: u64,
    /// With `--prefix`, only the keys with this prefix are restored.
    prefix: Option<Bytes>,
    progress: Progress,
}

/// A namespace that has existed without a break since before the commit.
struct SurvivingNamespace<'n> {
    name: &'n str,
    before: Arc<dyn View>,
}

/// A namespace that the commit or a later one has dropped. A new namespace may have taken its name since.
struct DroppedNamespace<'n> {
    name: &'n str,
    before: Arc<dyn View>,
    /// `None` if the commit has left no entry in the range of the undo.
    after: Option<Arc<dyn View>>,
}

/// The treatment of a namespace that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfMissing {
    Fail,
    Create,
}

/// Restores the entries, and prints their number. Fails if the commit has deleted nothing.
pub(crate) fn run(global: &Global, arguments: &UndoArgs) -> Result<()> {
    if global.bucket()?.is_some() {
        return Err(Failure::Usage(
            "a bucket keeps no older commits, so only a backup can undo one".to_owned(),
        ));
    }
    let commit = arguments.commit;
    let prefix = global.key("--prefix", arguments.prefix.as_deref())?;
    interrupt::watch()?;
    // The session opens the main keyspace even with `--namespace`, because that namespace may be gone.
    // `admit_shared` lets other writers join the store during a long undo.
    let session =
        Session { namespace: None, options: global.options().admit_shared(), ..Session::of(global)? };
    let mut counts = Counts::default();
    let undo_result = session.open(Access::Write, |root| {
        let undo = Undo { root, commit, prefix, progress: Progress::new("restoring", None) };
        // A store with a size bound may evict other entries to make room, and the user is warned of that.
        let evictions = Evictions::of(root);
        let restore_result = undo.restore_all(global.namespace(), &mut counts);
        undo.progress.clear();
        evictions.report(root);
        // The restorer does not sync its entries. This sync covers them, also after a failure.
        let sync_result = wait(root.sync());
        restore_result.and(sync_result.map_err(Failure::from))
    });
    let restored = counted(counts.restored, "entry", "entries");
    match undo_result {
        Err(failure) if counts.restored > 0 => Err(failure.after(format!(
            "{restored} came back; the same command restores the rest while the store retains commit {commit}"
        ))),
        Err(Failure::Store(error)) if error.kind() == ErrorKind::NotRetained => {
            Err(Failure::Store(error.context(format!("cannot undo commit {commit}"))))
        }
        Err(failure) => Err(failure),
        // The undo has neither restored a key nor left one out, and has brought back no namespace.
        Ok(()) if counts == Counts::default() => Err(Failure::Absent(format!(
            "commit {commit} has deleted no key here; if it concerns a namespace that is gone, add \
             --namespace NAME"
        ))),
        Ok(()) => report(global, commit, counts),
    }
}

/// Prints the counts, and warns of each kind of key that was left out.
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
        (retyped, "of tables that have another key type now, or were migrated"),
    ] {
        if keys > 0 {
            warn(&format!("left out {} {reason}", counted(keys, "key", "keys")));
        }
    }
    Ok(())
}

impl Undo<'_> {
    /// Restores the entries that the commit has deleted. Without a `namespace` or a prefix, it searches all
    /// namespaces.
    fn restore_all(&self, namespace: Option<&str>, counts: &mut Counts) -> Result<()> {
        // A token that is limited to one namespace cannot read the main keyspace, as the general case below
        // does. So a named namespace that has survived is restored through its own views.
        if let Some(name) = namespace
            && let Some(before) = self.view_before_if_survived(name)?
        {
            // Opening this view only checks that the commit exists.
            wait(self.open_namespace(name, IfMissing::Fail)?.view(At::Commit(self.commit)))?;
            return self.restore_surviving(SurvivingNamespace { name, before }, counts);
        }

        // These two views keep their entries readable while the undo writes.
        let root_after = wait(self.root.view(At::Commit(self.commit)))?;
        let root_before = wait(self.root.view(At::Commit(self.commit - 1)))?;
        let names = self.names_to_search(namespace)?;

        // The writes of the undo may push the commit out of the batch log, so all namespaces are searched
        // before the first write.
        let mut surviving = Vec::new();
        let mut dropped = Vec::new();
        for name in &names {
            // A namespace that did not exist before the commit had nothing to delete.
            let Some(before) = wait(root_before.namespace(name))? else { continue };
            let has_survived = self.view_before_if_survived(name)?.is_some();
            if !has_survived {
                let after = self.view_with_entries(&*root_after, name)?;
                dropped.push(DroppedNamespace { name, before, after });
            } else if names.len() == 1 || self.has_deletes_in(name)? {
                // A single namespace is not searched in advance, because its restore reads the commit anyway.
                surviving.push(SurvivingNamespace { name, before });
            }
        }

        for namespace in surviving {
            self.restore_surviving(namespace, counts)?;
        }
        for namespace in dropped {
            self.restore_dropped(namespace, counts)?;
        }
        Ok(())
    }

    /// The named `namespace` or the main keyspace, and all other namespaces if no option limits the undo.
    fn names_to_search(&self, namespace: Option<&str>) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::from([namespace.unwrap_or_default().to_owned()]);
        let is_whole_store = namespace.is_none() && self.prefix.is_none();
        if is_whole_store {
            // These are the namespaces that exist now. The second argument is true here; false would list
            // none.
            names.extend(names_of(self.root, is_whole_store)?);
            // Only a store in a local directory can list the namespaces that a commit has dropped.
            if let Some(store) = &self.root.store {
                names.extend(store.namespaces_dropped_by(Sequence(self.commit))?);
            }
        }
        Ok(names)
    }

    /// The view of the namespace before the commit. `None` if the namespace does not exist now, or if the
    /// present namespace of that name did not exist then.
    fn view_before_if_survived(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        let Some(namespace) =
            wait(self.root.find_namespace(name, pentad_keyspace::Consistency::Linearizable))?
        else {
            return Ok(None);
        };
        match wait(namespace.view(At::Commit(self.commit - 1))) {
            Ok(view) => Ok(Some(view)),
            // The present namespace of this name was created by the commit or later.
            Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The namespace `name` in `root_view`, if it has entries in the range of the undo.
    ///
    /// An empty namespace counts as missing, because a view shows a namespace that was created later as
    /// empty. An earlier run of this undo creates such a namespace.
    fn view_with_entries(&self, root_view: &dyn View, name: &str) -> Result<Option<Arc<dyn View>>> {
        match wait(root_view.namespace(name))? {
            Some(view) if has_entries(&*view, self.range())? => Ok(Some(view)),
            _ => Ok(None),
        }
    }

    /// Whether the batch log lists a key that the commit has deleted in the namespace `name`.
    fn has_deletes_in(&self, name: &str) -> Result<bool> {
        let place = self.open_namespace(name, IfMissing::Fail)?;
        let mut has_deletes = false;
        each_commit(&place, self.prefix.as_ref(), self.commit..=self.commit, &mut |changes| {
            has_deletes |= changes.iter().any(|change| change.value.is_none());
            Ok(())
        })?;
        Ok(has_deletes)
    }

    /// Opens the present namespace `name`, limited to the range of the undo.
    fn open_namespace(&self, name: &str, if_missing: IfMissing) -> Result<Place> {
        let place = match if_missing {
            _ if name.is_empty() => self.root.clone(),
            IfMissing::Create => self.root.create_part(name)?,
            IfMissing::Fail => self.root.part(name)?,
        };
        Ok(place.limited_to(self.range()))
    }

    /// The keys that the undo may restore.
    fn range(&self) -> KeyRange {
        match &self.prefix {
            Some(prefix) if !prefix.is_empty() => KeyRange::prefix(prefix),
            _ => KeyRange::ALL,
        }
    }

    /// Restores the keys that the batch log lists as deleted by the commit.
    fn restore_surviving(&self, namespace: SurvivingNamespace<'_>, counts: &mut Counts) -> Result<()> {
        let SurvivingNamespace { name, before } = namespace;
        let place = self.open_namespace(name, IfMissing::Fail)?;
        let mut restorer = None;
        each_commit(&place, self.prefix.as_ref(), self.commit..=self.commit, &mut |changes| {
            let deletes = changes.into_iter().filter(|change| change.value.is_none());
            let mut keys = Vec::from_iter(deletes.map(|change| change.key));
            keys.sort_unstable();
            keys.dedup();
            for chunk in keys.chunks(CHUNK_KEYS) {
                self.get_or_create_restorer(&mut restorer, &place, &*before)?.restore(chunk, counts)?;
            }
            Ok(())
        })
    }

    /// Creates the namespace again, and restores the keys that `before` has and `after` lacks.
    fn restore_dropped(&self, namespace: DroppedNamespace<'_>, counts: &mut Counts) -> Result<()> {
        let DroppedNamespace { name, before, after } = namespace;
        let place = self.open_namespace(name, IfMissing::Create)?;
        let mut restorer = None;
        if after.is_none() {
            // Nothing was left after the commit, so the entries that are stored by hash only went too. The
            // count lets `run` report success even if the dropped namespace was empty.
            counts.namespaces += 1;
            self.get_or_create_restorer(&mut restorer, &place, &*before)?.restore_prehashed(counts)?;
        }
        let mut rows = Blocking(before.scan(Scan::keys(self.range()))).peekable();
        while rows.peek().is_some() {
            let next_keys = rows.by_ref().take(CHUNK_KEYS).map(|row| Ok(row?.key));
            let mut chunk = next_keys.collect::<Result<Vec<_>>>()?;
            if let Some(after) = &after {
                remove_keys_present_in(&**after, &mut chunk)?;
            }
            if !chunk.is_empty() {
                self.get_or_create_restorer(&mut restorer, &place, &*before)?.restore(&chunk, counts)?;
            }
        }
        Ok(())
    }

    /// The restorer in `slot`, which is created at its first use. Creating a restorer reads all later
    /// commits, and a namespace in which the commit has deleted nothing needs none.
    fn get_or_create_restorer<'s, 'r>(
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
}

/// Removes from the ascending `keys` all keys that exist in `view`.
fn remove_keys_present_in(view: &dyn View, keys: &mut Vec<Bytes>) -> Result<()> {
    let mut present_keys = BTreeSet::new();
    each_row(view, keys.as_slice(), Values::None, &mut |row| {
        present_keys.insert(row.key);
        Ok(())
    })?;
    keys.retain(|key| !present_keys.contains(key));
    Ok(())
}
