//! `Place`: the open keyspace of a verb, in a directory, a cluster or a bucket.
//!
//! Invariant: a verb about keys uses only the [`Keyspace`] and its view, so it has one implementation for all
//! backends. `session.rs` opens the place.

use std::ops::Deref;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use pentad_client::Client;
use pentad_client::wire::complete::StatusResponse;
use pentad_engine::Store;
use pentad_keyspace::{
    At, Blocking, Bytes, Consistency, ErrorKind, Items, KeyRange, Keyspace, Lookup, Row, Scan, Status, View,
    escape_key, wait,
};

use crate::error::{Failure, Result};

/// A store, or one of its namespaces.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    keyspace: Arc<dyn Keyspace>,
    /// The address as the user gave it.
    pub(crate) shown: String,
    /// The engine's handle of the keyspace, if the place is a directory.
    pub(crate) store: Option<Store>,
    /// The connection, if the place is behind a server.
    pub(crate) client: Option<Client>,
    /// Whether the place is a directory that had no commit when the verb began.
    pub(crate) was_new: bool,
    /// The keys that an export or a copy takes.
    pub(crate) range: KeyRange,
    /// The name of a namespace that only the view still has. `keyspace` is then the main keyspace.
    dropped_name: Option<String>,
    at: At,
    view: OnceLock<Arc<dyn View>>,
}

impl Deref for Place {
    type Target = dyn Keyspace;

    fn deref(&self) -> &Self::Target {
        &*self.keyspace
    }
}

impl Place {
    /// A place whose view shows the state `at`.
    pub(crate) fn new(keyspace: Arc<dyn Keyspace>, shown: String, store: Option<Store>, at: At) -> Self {
        let was_new = store.as_ref().is_some_and(|store| store.sequence().0 == 0);
        Self {
            keyspace,
            shown,
            store,
            client: None,
            was_new,
            range: KeyRange::ALL,
            dropped_name: None,
            at,
            view: OnceLock::new(),
        }
    }

    /// A copy of this place, with its view, that covers only the keys of `range`. The range applies to its namespaces too.
    pub(crate) fn limited_to(&self, range: KeyRange) -> Self {
        Self { range, ..self.clone() }
    }

    /// The name of the namespace; empty for the main keyspace.
    pub(crate) fn name(&self) -> &str {
        self.dropped_name.as_deref().unwrap_or_else(|| self.keyspace.name())
    }

    /// The state that the view shows.
    pub(crate) fn at(&self) -> At {
        self.at
    }

    /// The directory of the store, if it is on this machine.
    pub(crate) fn directory(&self) -> Option<&Path> {
        self.store.as_ref().map(Store::path)
    }

    /// The consistency of the verb's reads.
    pub(crate) fn consistency(&self) -> Consistency {
        match self.at {
            At::Now(consistency) => consistency,
            At::Commit(_) => Consistency::Linearizable,
        }
    }

    /// The namespace `name`, in the same view if one is held. `create` allows a new namespace.
    pub(crate) fn part(&self, name: &str, create: bool) -> Result<Self> {
        let absent = || self.not_found("namespace", name.as_bytes());
        // For a keyspace, the empty name means the main keyspace.
        match (name, create) {
            ("", true) => return Err(Failure::Usage("the name of a namespace cannot be empty".to_owned())),
            ("", false) => return Err(absent()),
            _ => {}
        }
        let found =
            if create { self.namespace(name, true) } else { self.find_namespace(name, self.consistency()) };
        let is_past = matches!(self.at, At::Commit(_));
        let keyspace = match wait(found)? {
            Some(keyspace) => keyspace,
            None if is_past => return self.dropped_part(name),
            None => return Err(absent()),
        };
        let store = self.store.as_ref().map(|store| store.find_namespace(name)).transpose()?.flatten();
        let mut part = Self::new(keyspace, self.shown.clone(), store, self.at).limited_to(self.range.clone());
        part.client.clone_from(&self.client);
        if let Some(view) = self.view.get() {
            part.view = wait(view.namespace(name))?.ok_or_else(absent)?.into();
        } else if is_past {
            part.view = match wait(part.view(self.at)) {
                // A new namespace has taken the name since.
                Err(error) if error.kind() == ErrorKind::KeyNotFound => return self.dropped_part(name),
                view => view?.into(),
            };
        }
        Ok(part)
    }

    /// The namespace that had the name at the commit of the view.
    fn dropped_part(&self, name: &str) -> Result<Self> {
        let view = wait(self.held()?.namespace(name))?;
        let view = view.ok_or_else(|| self.not_found("namespace", name.as_bytes()))?;
        Ok(Self { dropped_name: Some(name.to_owned()), view: view.into(), ..self.clone() })
    }

    /// The view that the verb reads. The first call opens the view, and later calls return it again.
    pub(crate) fn held(&self) -> Result<&dyn View> {
        if let Some(view) = self.view.get() {
            return Ok(&**view);
        }
        let view = wait(self.view(self.at))?;
        Ok(&**self.view.get_or_init(|| view))
    }

    /// Rows of the view. Further rows may follow an unreadable one.
    pub(crate) fn rows(&self, scan: Scan) -> Result<Blocking<Items<Row>>> {
        Ok(Blocking(self.held()?.scan(scan)))
    }

    /// The value of an entry in the view, piece by piece.
    pub(crate) fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        Ok(wait(self.held()?.pieces(lookup))?)
    }

    /// The current size of the keyspace, at the consistency level that the user chose.
    pub(crate) fn extent(&self) -> Result<Status> {
        Ok(wait(self.status(self.consistency()))?)
    }

    /// The status of the server that takes the writes; `None` without a server.
    pub(crate) fn server_status(&self) -> Result<Option<StatusResponse>> {
        let Some(client) = &self.client else { return Ok(None) };
        let status = wait(client.drive(client.cluster().status_of_leader()));
        Ok(Some(status.map_err(pentad_keyspace::Error::from)?))
    }

    /// The failure for a missing key or namespace.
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
