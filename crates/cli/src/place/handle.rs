//! `Place`: the open store of a verb, in a directory, a cluster or a bucket. `session.rs` opens it.
//!
//! A `Place` is one keyspace. It dereferences to [`Keyspace`], so calls such as `self.view` and `self.status`
//! below are methods of that trait. [`Place::part`] gives the place of a namespace.
//!
//! A verb reads through a view of the present or of the commit that `--at` names. [`Place::held`] opens the
//! view at its first call and keeps it, so that the reads of a verb agree.
//!
//! Invariant: a verb about keys uses only the [`Keyspace`] and its view, so it has one implementation for all
//! backends.

use std::ops::Deref;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use pentad_client::Client;
use pentad_client::wire::StatusResponse;
use pentad_engine::{Sequence, Store};
use pentad_keyspace::tables::{is_plain, plain_view};
use pentad_keyspace::{
    At, Blocking, Bytes, Consistency, ErrorKind, Items, KeyRange, Keyspace, Lookup, Namespaces, Row, Scan,
    Status, Values, View, WatchFilter, WatchRequest, escape_key, wait,
};

use crate::args::Selection;
use crate::error::{Failure, Result};

/// What a copy or an export does with the typed tables in its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TablesInRange {
    Take,
    Skip,
    /// The range is plain, so the user may have meant either.
    Refuse,
}

/// A store, or one of its namespaces.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    keyspace: Arc<dyn Keyspace>,
    pub(crate) shown: String,
    /// The engine's handle of the keyspace, if the place is a directory.
    pub(crate) store: Option<Store>,
    /// The connection, if the place is behind a server.
    pub(crate) client: Option<Client>,
    /// Whether the place is a directory that had no commit when the verb began.
    pub(crate) was_new: bool,
    /// The keys that an export or a copy takes.
    pub(crate) range: KeyRange,
    pub(crate) tables_in_range: TablesInRange,
    /// `Some` for a namespace that existed at the commit of the view, and was dropped since. Only the view
    /// can read it, and `keyspace` is then the main keyspace.
    dropped_name: Option<String>,
    /// The state that the view shows.
    at: At,
    /// Empty until the view is needed.
    view: OnceLock<Arc<dyn View>>,
}

impl Deref for Place {
    type Target = dyn Keyspace;

    fn deref(&self) -> &Self::Target {
        &*self.keyspace
    }
}

impl Place {
    pub(crate) fn new(keyspace: Arc<dyn Keyspace>, shown: String, store: Option<Store>, at: At) -> Self {
        let was_new = store.as_ref().is_some_and(|store| store.sequence().0 == 0);
        Self {
            keyspace,
            shown,
            store,
            client: None,
            was_new,
            range: KeyRange::ALL,
            tables_in_range: TablesInRange::Take,
            dropped_name: None,
            at,
            view: OnceLock::new(),
        }
    }

    /// A copy of this place, with its view, that covers only the keys of `range`. The range applies to its
    /// namespaces too.
    pub(crate) fn limited_to(&self, range: KeyRange) -> Self {
        Self { range, ..self.clone() }
    }

    /// Like [`Self::limited_to`], for the `range` of a copy or an export with these options.
    pub(crate) fn selected(&self, range: KeyRange, selection: &Selection) -> Self {
        let tables_in_range = if selection.skip_tables {
            TablesInRange::Skip
        } else if selection.with_tables || range == KeyRange::ALL || !is_plain(&range) {
            TablesInRange::Take
        } else {
            TablesInRange::Refuse
        };
        Self { range, tables_in_range, ..self.clone() }
    }

    /// The name of the namespace; empty for the main keyspace.
    pub(crate) fn name(&self) -> &str {
        self.dropped_name.as_deref().unwrap_or_else(|| self.keyspace.name())
    }

    pub(crate) fn at(&self) -> At {
        self.at
    }

    /// The keyspace, for a reader that outlives a call.
    pub(crate) fn keyspace(&self) -> &Arc<dyn Keyspace> {
        &self.keyspace
    }

    /// The directory of the store, if it is on this machine.
    pub(crate) fn directory(&self) -> Option<&Path> {
        self.store.as_ref().map(Store::path)
    }

    pub(crate) fn consistency(&self) -> Consistency {
        match self.at {
            At::Now(consistency) => consistency,
            At::Commit(_) => Consistency::Linearizable,
        }
    }

    /// The namespaces of the store. For an older commit, that includes those that had entries then, and were dropped
    /// since. Only a directory can list those.
    pub(crate) fn all_namespaces(&self) -> Result<Namespaces> {
        let mut namespaces = wait(self.namespaces(self.consistency()))?;
        let At::Commit(commit) = self.at else { return Ok(namespaces) };
        let view = self.held()?;
        let Some(store) = &self.store else {
            return Err(Failure::Refused(format!(
                "a server cannot list the namespaces that were dropped since commit {commit}; select one with \
                 --namespace NAME, leave them all out with --no-namespaces, or name the server's directory in place of {}",
                self.shown
            )));
        };
        for name in store.namespaces_dropped_after(Sequence(commit))? {
            // A view shows a namespace that was created later as empty.
            if let Some(dropped) = wait(view.namespace(&name))?
                && has_entries(&*dropped, KeyRange::ALL)?
            {
                namespaces.names.push(name);
            }
        }
        namespaces.names.sort();
        namespaces.names.dedup();
        Ok(namespaces)
    }

    /// The place of the existing namespace `name`. If this place has opened its view, the namespace gets a view
    /// of the same commit.
    pub(crate) fn part(&self, name: &str) -> Result<Self> {
        // `Keyspace` would take the empty name for the main keyspace.
        if name.is_empty() {
            return Err(self.not_found("namespace", b""));
        }
        self.part_of(name, wait(self.find_namespace(name, self.consistency()))?)
    }

    /// Like [`Place::part`], but creates a missing namespace.
    pub(crate) fn create_part(&self, name: &str) -> Result<Self> {
        if name.is_empty() {
            return Err(Failure::Usage("the name of a namespace cannot be empty".to_owned()));
        }
        self.part_of(name, Some(wait(self.open_namespace(name))?))
    }

    /// The place of the namespace `name`, whose lookup has `found` a keyspace or none.
    fn part_of(&self, name: &str, found: Option<Arc<dyn Keyspace>>) -> Result<Self> {
        let absent = || self.not_found("namespace", name.as_bytes());
        let is_past = matches!(self.at, At::Commit(_));
        let keyspace = match found {
            Some(keyspace) => keyspace,
            None if is_past => return self.dropped_part(name),
            None => return Err(absent()),
        };
        let store = match &self.store {
            Some(store) => store.find_namespace(name)?,
            None => None,
        };
        let mut part = Self::new(keyspace, self.shown.clone(), store, self.at).limited_to(self.range.clone());
        part.client.clone_from(&self.client);
        part.tables_in_range = self.tables_in_range;

        if let Some(view) = self.view.get() {
            let view_of_part = wait(view.namespace(name))?.ok_or_else(absent)?;
            part.view = OnceLock::from(view_of_part);
        } else if is_past {
            // The view is opened here already, because it shows whether the namespace existed at that commit.
            match wait(part.view(self.at)) {
                Ok(view) => part.view = OnceLock::from(view),
                // The namespace is newer than the commit, but a dropped namespace may have had its name.
                Err(error) if error.kind() == ErrorKind::KeyNotFound => return self.dropped_part(name),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(part)
    }

    /// The place of the namespace that had this name at the commit of the view, and was dropped since.
    fn dropped_part(&self, name: &str) -> Result<Self> {
        let view = wait(self.held()?.namespace(name))?;
        let view = view.ok_or_else(|| self.not_found("namespace", name.as_bytes()))?;
        Ok(Self { dropped_name: Some(name.to_owned()), view: view.into(), ..self.clone() })
    }

    /// The first commit since `from` at which a watch can begin. A watch fails unless it begins after the last drop
    /// of a namespace with this name.
    pub(crate) fn first_watchable(&self, filter: &WatchFilter, from: u64) -> Result<u64> {
        let follows_drop = |commit| {
            let request =
                WatchRequest { filter: filter.clone(), from: Some(commit), ..WatchRequest::default() };
            match wait(self.watch(request)) {
                Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(false),
                opened => opened.map(|_watch| true),
            }
        };
        if self.name().is_empty() || follows_drop(from)? {
            return Ok(from);
        }
        // Only the text of the error has the commit of the drop, so this is a binary search.
        let (mut refused, mut accepted) = (from, self.extent()?.sequence + 1);
        while refused + 1 < accepted {
            let middle = refused.midpoint(accepted);
            if follows_drop(middle)? {
                accepted = middle;
            } else {
                refused = middle;
            }
        }
        Ok(accepted)
    }

    /// The view that the verb reads. The first call opens the view, and later calls return it again.
    pub(crate) fn held(&self) -> Result<&dyn View> {
        Ok(&**self.shared_view()?)
    }

    /// The view in which a verb about keys reads `range`. It leaves out the rows of typed tables, unless the
    /// range lies within one table.
    pub(crate) fn plain_view(&self, range: &KeyRange) -> Result<Arc<dyn View>> {
        Ok(wait(plain_view(Arc::clone(self.shared_view()?), self.name(), range))?)
    }

    fn shared_view(&self) -> Result<&Arc<dyn View>> {
        if let Some(view) = self.view.get() {
            return Ok(view);
        }
        let view = wait(self.view(self.at))?;
        Ok(self.view.get_or_init(|| view))
    }

    /// Scans the view. An error stands for an unreadable row, and further rows may follow it.
    pub(crate) fn rows(&self, scan: Scan) -> Result<Blocking<Items<Row>>> {
        if self.tables_in_range == TablesInRange::Skip {
            return Ok(Blocking(self.plain_view(&self.range)?.scan(scan)));
        }
        Ok(Blocking(self.held()?.scan(scan)))
    }

    /// The value of an entry in the view, piece by piece.
    pub(crate) fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        Ok(wait(self.held()?.pieces(lookup))?)
    }

    /// The current number of entries and the newest commit, at the consistency level that the user chose.
    /// This call does not use the view.
    pub(crate) fn extent(&self) -> Result<Status> {
        Ok(wait(self.status(self.consistency()))?)
    }

    /// The status of the server that takes the writes; `None` without a server.
    pub(crate) fn server_status(&self) -> Result<Option<StatusResponse>> {
        let Some(client) = &self.client else { return Ok(None) };
        let status = wait(client.drive(client.cluster().status_of_leader()));
        Ok(Some(status.map_err(pentad_keyspace::Error::from)?))
    }

    /// The failure for a missing item. `kind` is a word such as "key" or "namespace".
    pub(crate) fn not_found(&self, kind: &str, name: &[u8]) -> Failure {
        Failure::Absent(format!("there is no {kind} {} in {}", escape_key(name), self.shown))
    }

    /// Refuses `option` unless the place `is_capable` of it.
    pub(crate) fn needs(&self, is_capable: bool, option: &str) -> Result<()> {
        if is_capable {
            return Ok(());
        }
        Err(Failure::Usage(format!("{option} is not available for {}", self.shown)))
    }
}

/// Whether `view` has an entry in `range`.
pub(crate) fn has_entries(view: &dyn View, range: KeyRange) -> Result<bool> {
    let is_whole = range == KeyRange::ALL;
    let first_row = Blocking(view.scan(Scan { limit: 1, ..Scan::keys(range) })).next().transpose()?;
    if first_row.is_some() {
        return Ok(true);
    }
    // A scan misses the entries that are stored by hash only. They have no key, so no prefix covers them.
    if !is_whole {
        return Ok(false);
    }
    let newest_entry = Blocking(view.newest_first(Values::None, 1)).next().transpose()?;
    Ok(newest_entry.is_some())
}
