//! Imports a container of simd-r-drive.
//!
//! A container stores each value under the hash of its key, and has no keys. The user can list the keys in
//! the file of `--keys`. An entry is *named* if that file has a key with its hash. Other entries are imported
//! under their hash.
//!
//! The import calls `Container::check` before it opens the store, and `Container::feed` afterwards.
//!
//! Invariant: a value is stored only if it passes its checksum. If the newest value of a key is damaged, no
//! older value takes its place.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use crate::error::{Failure, Result};
use crate::formats::input;
use crate::formats::simd_r_drive::{Contents, Names};
use crate::place::loader::{Loader, Position};
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;
use crate::text::human::counted;
use crate::verbs::import::check::check_key_length;
use crate::verbs::import::feed::{Skipped, note_skipped};
use crate::verbs::import::report::Examples;

/// A container to import. `names` and `contents` are empty until `Container::check` has run.
#[derive(Debug)]
pub(crate) struct Container {
    name: PathBuf,
    file: File,
    /// The length of `file` in bytes.
    length: u64,
    /// The file of `--keys`, with one key on each line.
    keys: Option<PathBuf>,
    /// The keys from that file, by their hashes.
    names: Names,
    /// The position of the newest value of each hash, and the damaged regions.
    contents: Contents,
}

impl Container {
    pub(crate) fn new(name: PathBuf, file: File, length: u64, keys: Option<PathBuf>) -> Self {
        Self { name, file, length, keys, names: Names::default(), contents: Contents::default() }
    }

    pub(crate) fn name(&self) -> &Path {
        &self.name
    }

    /// The bytes of all values that are to be imported.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.contents.stored.iter().map(|stored| stored.length).sum()
    }

    /// Reads the file of keys, and verifies all checksums of the container. `raw` says that the keys are not
    /// escaped.
    pub(crate) fn check(&mut self, raw: bool) -> Result<()> {
        if let Some(path) = &self.keys {
            let file = File::open(path).map_err(|error| Failure::io("read", path, error))?;
            self.names = Names::read(path, BufReader::new(file), raw)?;
        }
        let progress = Progress::new("checking", Some(self.length));
        let contents = Contents::read(&self.file, self.length, &progress);
        progress.clear();
        self.contents = contents.map_err(|error| match error.kind() {
            std::io::ErrorKind::InvalidData => {
                Failure::Input(format!("cannot import {}: {error}", self.name.display()))
            }
            _ => input::failure(&self.name, error),
        })?;
        Ok(())
    }

    /// Passes every intact entry to the loader, which commits it, in the order of the container. Each key is
    /// also offered to the `examples` of the final report.
    pub(crate) fn feed(
        &self,
        loader: &mut Loader<'_>,
        progress: &Progress,
        examples: &mut Examples,
    ) -> Result<Skipped> {
        let Self { names, contents, .. } = self;
        let is_named = |hash| names.get(hash).is_some();
        let named_intact = contents.stored.iter().filter(|stored| is_named(stored.hash)).count();
        let unnamed = (contents.stored.len() - named_intact) as u64;
        let mut skipped = Skipped { unnamed, ..Skipped::default() };
        for fault in contents.faults(|hash| names.shown(hash)) {
            note_skipped(progress, &mut skipped.damaged, "damaged region", &fault);
        }

        loader.begin();
        for stored in &contents.stored {
            interrupt::check()?;
            let key = names.get(stored.hash);
            if let Some(key) = key {
                check_key_length(key).map_err(Failure::Input)?;
                examples.offer(key);
            }
            // Staging reads the value, and uploads it to the store if it is long.
            let staged = loader.stage(&mut stored.open(&self.file), progress)?;
            let value = staged.or_fail(|error| input::failure(&self.name, error))?;
            loader.add_hashed(stored.hash, key, value, Position::Byte(stored.offset + stored.length))?;
        }

        let named_damaged = contents.damaged.iter().filter(|(hash, _offset)| is_named(*hash)).count();
        let unused_keys = names.len() - named_intact - named_damaged;
        if unused_keys > 0 {
            let keys = counted(unused_keys as u64, "key", "keys");
            progress.note(&format!("the container has no value for {keys} from the --keys file"));
        }
        Ok(skipped)
    }
}
