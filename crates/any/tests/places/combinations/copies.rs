//! The events that make another store: repairs, restores, copies, exports, and the step to a cluster.

use std::fs;
use std::path::Path;

use pentad_any::{BackupOptions, Backups, KeyRange, RestorePoint, Store};
use pentad_cluster_backend::Node;
use pentad_testkit::{PATIENCE, copy_tree, files_below};

use super::command::{attempt, done, open_limited, pentad};
use super::data::{KEYSPACES, PREFIX, rows};
use super::promises::{NAMESPACES, engine_of, open_reader};
use super::run::Run;
use crate::setup::ENCRYPTION;
use crate::site::Place;

impl Run {
    /// A copy of the files of the closed store.
    fn twin(&mut self) -> String {
        let twin = self.new_path();
        self.while_stopped(|run| copy_tree(&run.site.path(), Path::new(&twin)));
        twin
    }

    /// Checks a new store. In a directory, the test then goes on with it.
    fn go_on_with(&mut self, path: &str) {
        self.check_successor(path);
        if self.plan.has_directory() {
            self.while_stopped(|run| {
                fs::remove_dir_all(run.site.path()).unwrap();
                fs::rename(path, run.site.path()).unwrap();
            });
        }
    }

    pub(super) fn repair(&mut self) {
        let repaired = self.new_path();
        done(&["--store", &self.twin(), "repair", &repaired]);
        // The sequences start over.
        self.deletes.clear();
        self.go_on_with(&repaired);
    }

    /// One stretch of damage costs only the rows near it.
    pub(super) fn damage(&mut self) {
        self.fill();
        self.compact_all();
        let twin = self.twin();
        let files = files_below(Path::new(&twin)).into_iter();
        let segments = files.filter(|file| file.extension().is_some_and(|it| it == "compacted"));
        // A continuous backup can hold the whole log.
        let Some(path) = segments.max_by_key(|file| file.metadata().unwrap().len()) else { return };
        let mut bytes = fs::read(&path).unwrap();
        let last = bytes.len().saturating_sub(1024);
        let anywhere = self.random.index(last + 1);
        let start = self.random.pick(&[0, 15_872, anywhere, last]).min(last);
        bytes.iter_mut().skip(start).take(1024).for_each(|byte| *byte = 0);
        fs::write(path, bytes).unwrap();

        let repaired = self.new_path();
        // The exit code reports any loss.
        let report = attempt(&mut pentad(&["--store", &twin, "repair", &repaired])).err();
        assert!(Path::new(&repaired).exists(), "{report:?}");
        let store = open_reader(&repaired);
        // A namespace may have lost its name.
        let names = engine_of(&store).namespaces().into_iter().chain([String::new()]);
        let saved = super::data::Rows::from_iter(names.flat_map(|name| rows(&store, &name, KeyRange::ALL)));
        let wanted = KEYSPACES.iter().flat_map(|name| rows(&self.model(), name, KeyRange::prefix(PREFIX)));
        let lost = wanted.filter(|(key, row)| saved.get(key) != Some(row)).count();
        // Two frames hold fewer rows than this.
        assert!(lost <= 1200 && (lost == 0 || report.is_some()), "damage at {start} has cost {lost} rows");
    }

    pub(super) fn grow(&mut self) {
        let twin = self.twin();
        done(&["--store", &twin, "cluster", "init"]);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let node = Node::builder(twin).threads(1).start().unwrap();
        runtime.block_on(node.ready(PATIENCE)).unwrap();
        let store = Store::new(node.keyspace());
        self.check_contents(&store);
        self.check_settings(&node.store().unwrap());
        self.check_compression(&store, &node.store().unwrap());
        runtime.block_on(node.shutdown());
    }

    fn backup_options(&self) -> BackupOptions {
        BackupOptions::new().target(self.plan.setup.encryption())
    }

    pub(super) fn change_key(&mut self) {
        // A writer that has noticed the change refuses to create a place with the old key.
        let backups = self.new_path();
        self.write_and_back_up(&backups);
        self.with_changed_key(&self.site.address(), |run| {
            run.write_and_back_up(&backups);
            run.restore(&backups);
        });
    }

    pub(super) fn backup(&mut self) {
        let backups = self.new_path();
        for _ in 0..2 {
            self.write_and_back_up(&backups);
        }
        self.restore(&backups);
    }

    fn write_and_back_up(&mut self, backups: &str) {
        self.program.advance(&self.store(), 10);
        self.store().sync().unwrap();
        // A bucket passes its own key on.
        if self.plan.setup.has(ENCRYPTION) && self.plan.has_engine() {
            self.administrator().backup_with(backups, &self.backup_options()).unwrap();
        } else if self.random.percent(50) {
            self.administrator().backup_with(backups, &BackupOptions::new().hard_links(true)).unwrap();
        } else {
            self.administrator().backup(backups).unwrap();
        }
    }

    pub(super) fn continuous_backup(&mut self) {
        let backups = self.new_path();
        let backup = self.administrator().backup_continuously(&backups, &self.backup_options()).unwrap();
        self.with_changed_key(&backups, |run| {
            run.overwrite();
            run.store().sync().unwrap();
            backup.stop().unwrap();
        });
        drop(backup);
        self.restore(&backups);
    }

    /// Each leader continues the backup, as under `serve --backup`. The writer has a limited token if it can.
    pub(super) fn back_up_across_leaders(&mut self) {
        let backups = self.new_path();
        let writer =
            if self.plan.setup.has("security") { open_limited(&self.site, PREFIX) } else { self.store() };
        let key = format!("{PREFIX}between leaders");
        let mut written = Vec::new();
        for _ in 0..3 {
            written.push(writer.put(&key, written.len().to_string()).unwrap().sequence.unwrap());
            let leader = self.random.index(3);
            self.site.lead(leader);
            writer.transact(|transaction| transaction.pop_first(&key)).unwrap().unwrap();
            self.site.back_up_node(leader, backups.as_ref());
        }
        if !self.plan.setup.has("retention") && !self.plan.limits_history() {
            for (number, sequence) in written.into_iter().enumerate().skip(1) {
                let backups = Backups::at(&backups).options(self.plan.setup.encryption());
                let restored = backups.restore(RestorePoint::sequence(sequence), self.new_path());
                assert_eq!(restored.unwrap().get(&key).unwrap().unwrap(), number.to_string());
            }
        }
        self.restore(&backups);
    }

    fn restore(&mut self, backups: &str) {
        let restored = self.new_path();
        if self.plan.has_engine() {
            if self.plan.setup.seed.is_multiple_of(2) && !self.plan.setup.has(ENCRYPTION) {
                fs::remove_file(Path::new(backups).join("repository")).unwrap();
            }
            self.done_with_key(&["--store", &restored, "restore", backups]);
            self.go_on_with(&restored);
        } else {
            let options = self.plan.setup.encryption();
            self.check_contents(
                &Store::restore_with(backups, format!("file://{restored}"), &options).unwrap(),
            );
        }
    }

    pub(super) fn copy(&mut self) {
        let copy = self.new_path();
        self.store().sync().unwrap();
        self.command(&["copy", &self.site.address(), &copy]);
        let store = open_reader(&copy);
        self.check_contents(&store);
        // A server does not report its alignment.
        if self.plan.place == Place::Directory {
            self.check_alignment(&engine_of(&store));
        }
    }

    pub(super) fn export(&mut self) {
        let imported = self.new_path();
        let file = format!("{imported}.jsonl");
        let is_whole = self.random.percent(50);
        let mut export = vec!["export", &file, "--skip-hashed"];
        if !is_whole {
            export.push("--no-namespaces");
        }
        self.store().sync().unwrap();
        self.command(&export);
        let mut import = vec!["--store", &imported, "import", &file];
        if self.plan.setup.has("compression") {
            import.push("--compress");
        }
        done(&import);
        let store = open_reader(&imported);
        for name in if is_whole { &NAMESPACES[..] } else { &[""] } {
            self.check_rows(&store, name, &KeyRange::ALL);
        }
        assert_eq!(store.tables().unwrap(), self.model().tables().unwrap());
        self.check_compacted(&engine_of(&store));
    }

    pub(super) fn copy_with_token(&mut self) {
        let token = self.new_path();
        let limit = self.random.pick(&[&["--prefix", PREFIX][..], &["--no-namespaces"]]);
        let created = self.command(&[&["token", "create", "--scope", "read,write"], limit].concat());
        fs::write(&token, created.output).unwrap();
        let certs = self.scratch.path().join("client");
        let access = ["--certs", certs.to_str().unwrap(), "--token-file", &token, "--prefix", PREFIX];
        let address = self.site.address();
        let copy = self.new_path();
        let messages =
            done(&[&["copy", &address, &copy, "--no-namespaces", "--with-tables"], &access[..]].concat())
                .messages;
        let store = open_reader(&copy);
        self.check_rows(&store, "", &KeyRange::prefix(PREFIX));
        assert_eq!(
            store.tables().unwrap(),
            self.model().tables().unwrap(),
            "a limited copy lost types: {messages}"
        );

        if !self.plan.setup.has("retention") && !self.plan.limits_history() {
            let messages = done(&[&["--store", &address, "del"], &access[..]].concat()).messages;
            let undo = messages.lines().find(|line| line.starts_with("  ")).expect(&messages);
            attempt(std::process::Command::new("sh").args(["-c", undo])).unwrap();
            self.note_large_write();
        }
    }
}
