//! Range deletes with the command, and the undo that it prints.

use std::process::Command;

use pentad_any::{Batch, KeyRange, Retention};

use super::command::attempt;
use super::data::{KEYSPACES, Rows, key, rows};
use super::run::Run;

/// A delete for which the command has printed an undo.
pub(super) struct Delete {
    line: String,
    namespace: &'static str,
    /// The deleted rows that nobody has written since.
    pub(super) rows: Rows,
    /// Otherwise the undo may be refused.
    is_promised: bool,
}

impl Run {
    pub(super) fn delete_range(&mut self) {
        let namespace = self.random.pick(&KEYSPACES);
        let mut prefix = key(self.random.below(self.plan.shape.rows));
        prefix.truncate(prefix.len() - self.random.pick(&[1, 2, 3]));
        let exists =
            namespace.is_empty() || self.model().open_existing_namespace(namespace).unwrap().is_some();
        if !exists {
            return self.overwrite();
        }
        let mut batch = Batch::new();
        let mut range = KeyRange::prefix(&prefix);
        let mut arguments = vec!["del", "--prefix", &prefix];
        if namespace.is_empty() {
            batch.delete_prefix(&prefix);
        } else if self.random.percent(70) {
            batch.in_namespace(namespace).delete_prefix(&prefix);
            arguments.extend(["--namespace", namespace]);
        } else {
            // The earlier deletes belong to a namespace that is gone.
            self.deletes.retain(|delete| delete.namespace != namespace);
            batch.drop_namespace(namespace);
            range = KeyRange::ALL;
            arguments = vec!["namespaces", "--drop", namespace];
        }
        let rows = rows(&self.model(), namespace, range);
        self.model().commit(batch).unwrap();
        let messages = self.with_other_writer(|run| run.command(&arguments)).messages;
        let setup = &self.plan.setup;
        let is_promised = self.plan.has_engine()
            && !self.plan.needs_small_disk()
            && !self.plan.limits_history()
            && !matches!(setup.retention(), Some(Retention::Commits(_) | Retention::Bytes(_)));
        match messages.lines().find(|line| line.starts_with("  ")) {
            Some(line) => self.deletes.push(Delete { line: line.to_owned(), namespace, rows, is_promised }),
            None => assert!(!is_promised || rows.is_empty(), "no undo is offered: {messages}"),
        }
    }

    pub(super) fn end_promises_of_undo(&mut self) {
        for delete in &mut self.deletes {
            delete.is_promised = false;
        }
    }

    /// The batch log of a store with a small bound is short.
    pub(super) fn note_large_write(&mut self) {
        if self.plan.setup.has("size_bound") {
            self.end_promises_of_undo();
        }
    }

    /// Undoes the deletes in any order, and some of them twice.
    pub(super) fn undo_all(&mut self) {
        while !self.deletes.is_empty() {
            let delete = self.deletes.swap_remove(self.random.index(self.deletes.len()));
            for _ in 0..=self.random.index(2) {
                self.undo(&delete);
            }
            self.check();
        }
    }

    fn undo(&mut self, delete: &Delete) {
        if let Err(messages) =
            self.with_other_writer(|_| attempt(Command::new("sh").args(["-c", &delete.line])))
        {
            return assert!(
                !delete.is_promised && messages.contains("retained"),
                "the undo failed: {messages}"
            );
        }
        if !delete.namespace.is_empty() {
            self.model().open_namespace(delete.namespace).unwrap();
        }
        let mut batch = Batch::new();
        batch.in_namespace(delete.namespace);
        for (key, (value, deadline)) in &delete.rows {
            batch.put_expiring(key, value, *deadline);
        }
        self.model().commit(batch).unwrap();
    }
}
