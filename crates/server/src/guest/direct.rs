//! The *direct path* of a guest's transactions, which exists if the store is in this process.
//!
//! A transaction buffers its reads and writes in one draft for each namespace. Normally it commits them as a
//! batch with a condition for each read. On the direct path it reads without futures, and the store validates
//! the drafts against the view as they are.
//!
//! The store offers this path through the traits `DirectView` and `DirectKeyspace`. This file implements them
//! for the view and the keyspace of a guest: each method checks the token, and then calls the store.
//!
//! Invariant: no read and no commit reaches the direct path of the store without a check of the token.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use pentad_keyspace::direct::{DirectKeyspace, DirectRows, DirectView, Drafts};
use pentad_keyspace::draft::{End, Memory};
use pentad_keyspace::effects::Visitor;
use pentad_keyspace::turns::Span;
use pentad_keyspace::{
    Consistency, Durability, Error, KeyRange, Keyspace, Lookup, Outcome, Result, Row, View, wait,
};

use super::keyspace::GuestKeyspace;
use super::view::{GuestView, ROWS_PER_CHECK};
use crate::access::Access;
use crate::error::{failure_of, no_namespace};
use crate::telemetry::CallKind;

impl GuestView {
    /// `view` as the view of a guest, if it is one.
    fn downcast(view: &dyn View) -> Option<&Self> {
        view.implementation()?.downcast_ref()
    }

    /// The direct path of the store's own view, which checks no token. A guest's view offers the direct path
    /// only if the store's view has one.
    fn store_view(&self) -> &dyn DirectView {
        self.view.direct().expect("only then does the guest's view offer the path")
    }
}

impl DirectView for GuestView {
    fn value(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.guest.admit_value(&self.name, Lookup::Key(key))?;
        self.store_view().value(key)
    }

    /// The deadline accompanies the read of its value, so it does not count against the rate.
    fn deadline(&self, key: &[u8]) -> Result<Option<u64>> {
        self.guest.check_info(&self.name, Lookup::Key(key))?;
        self.store_view().deadline(key)
    }

    fn range(&self, span: &Span) -> Box<dyn DirectRows> {
        // An empty span reveals no key, so the token only has to reach the namespace.
        let admitted = if span.is_empty() {
            self.guest.admit_namespace(&self.name)
        } else {
            self.guest.admit_range(&self.name, &KeyRange::of(span.clone()))
        };
        let rows = admitted.map(|()| self.store_view().range(span)).map_err(Error::from);
        Box::new(CheckedRows { rows, access: self.guest.access.clone(), rows_requested: 0 })
    }

    fn memory(&self) -> Memory {
        self.store_view().memory()
    }
}

/// Rows that fail when their token becomes invalid.
struct CheckedRows {
    /// The rows of the store, or the refusal that every further request gets.
    rows: Result<Box<dyn DirectRows>>,
    access: Access,
    rows_requested: u64,
}

impl DirectRows for CheckedRows {
    fn next_from(&mut self, end: End) -> Option<Result<Row>> {
        self.rows_requested += 1;
        if self.rows_requested.is_multiple_of(ROWS_PER_CHECK)
            && let Err(failure) = self.access.check_valid()
        {
            self.rows = Err(failure.into());
        }
        match &mut self.rows {
            Ok(rows) => rows.next_from(end),
            Err(error) => Some(Err(error.clone())),
        }
    }

    fn seek_past(&mut self, gap: &Span, end: End) {
        if let Ok(rows) = &mut self.rows {
            rows.seek_past(gap, end);
        }
    }

    fn restart(&mut self, span: &Span) {
        if let Ok(rows) = &mut self.rows {
            rows.restart(span);
        }
    }
}

impl GuestKeyspace {
    /// The store's own handle of this namespace; `None` if the store is not in this process, or the namespace
    /// cannot be found.
    fn local_keyspace(&self) -> Option<Arc<dyn Keyspace>> {
        let main = self.guest.service.backend.local_writer()?.keyspace();
        if self.name.is_empty() {
            return Some(Arc::clone(main));
        }
        // A local store answers at once, so this does not block. An error can be dropped here: without the
        // direct path the transaction commits a batch, and that commit reports the cause.
        wait(main.find_namespace(&self.name, Consistency::Eventual)).ok()?
    }
}

impl DirectKeyspace for GuestKeyspace {
    fn can_validate(&self, name: &str, view: &dyn View) -> bool {
        // Only a batch can wait for a lock in the server. So drafts need a caller that waits for locks
        // itself.
        if !self.guest.waits_for_locks {
            return false;
        }
        // The locks of clients are in the server's own queue of turns, and only a batch passes that queue.
        let writer = self.guest.service.backend.local_writer();
        if writer.is_some_and(|writer| writer.has_locks()) {
            return false;
        }
        let (Some(view), Some(keyspace)) = (GuestView::downcast(view), self.local_keyspace()) else {
            return false;
        };
        keyspace.direct().is_some_and(|store| store.can_validate(name, &*view.view))
    }

    /// A server limits the length of a lock, so a lock can run out unnoticed. The commit under such a lock
    /// needs a fence. Only a batch has conditions.
    fn takes_exclusive_drafts(&self) -> bool {
        false
    }

    fn submit_drafts(&self, mut drafts: Drafts<'_>) -> Result<BoxFuture<'static, Result<Outcome>>> {
        // The store knows only its own views, so unwrap the view of each draft. The check of the token needs
        // the names of their namespaces.
        let mut names = Vec::with_capacity(drafts.namespaces.len());
        for draft in &mut drafts.namespaces {
            let view = GuestView::downcast(draft.view).expect("the keyspace can validate the view");
            names.push(view.name.as_str());
            draft.view = &*view.view;
        }
        self.guest.access.check(&|visitor: Visitor<'_>| drafts.visit(&names, visitor))?;
        self.guest.admit_write()?;

        // Every commit of a server is durable. A long lock fails this commit at once, because the caller
        // waits for locks itself.
        drafts.durability = Durability::Durable;
        drafts.is_impatient = true;
        let keyspace = self.local_keyspace();
        let store = keyspace.as_ref().and_then(|keyspace| keyspace.direct());
        let store = store.ok_or_else(|| no_namespace(&self.name))?;
        let commit = store.submit_drafts(drafts);
        let commit = commit.map_err(|error| self.guest.access.restrict_failure(failure_of(error)))?;
        let guest = Arc::clone(&self.guest);
        let counted = async move {
            let outcome = guest.run_write(CallKind::Write, commit).await?;
            guest.count_if_unapplied(&outcome);
            Ok(outcome)
        };
        Ok(counted.boxed())
    }

    fn commit_drafts(&self, drafts: Drafts<'_>) -> Result<Outcome> {
        wait(self.submit_drafts(drafts)?)
    }
}
