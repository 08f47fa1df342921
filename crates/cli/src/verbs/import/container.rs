//! Imports a simd-r-drive container.
//!
//! Invariant: a value is stored only if it passes its checksum. An older value never replaces a damaged newer
//! one.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::error::{Failure, Result};
use crate::formats::simd_r_drive::{Contents, Names};
use crate::input;
use crate::interrupt;
use crate::loader::{Loader, Position};
use crate::progress::Progress;
use crate::text::human::counted;
use crate::verbs::import::feed::{Skipped, check_lengths, note};
use crate::verbs::import::report::Examples;

/// A container and the results of its examination.
#[derive(Debug)]
pub(crate) struct Container {
    name: PathBuf,
    file: File,
    length: u64,
    keys: Option<PathBuf>,
    names: Names,
    contents: Contents,
}

impl Container {
    /// An unexamined file of the given length. `keys` is the file with the keys.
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

    /// Reads the keys, and all of the container. `raw` says that the keys are not escaped.
    pub(crate) fn check(&mut self, raw: bool) -> Result<()> {
        if let Some(path) = &self.keys {
            let text = fs::read(path).map_err(|error| Failure::io("read", path, error))?;
            self.names = Names::read(path, &text, raw)?;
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

    /// Passes every entry to the loader, in write order.
    pub(crate) fn feed(
        &self,
        loader: &mut Loader<'_>,
        progress: &Progress,
        examples: &mut Examples,
    ) -> Result<Skipped> {
        let Self { names, contents, .. } = self;
        let is_named = |hash| names.get(hash).is_some();
        let named = contents.stored.iter().filter(|stored| is_named(stored.hash)).count();
        let unnamed = (contents.stored.len() - named) as u64;
        let mut skipped = Skipped { unnamed, ..Skipped::default() };
        for fault in contents.faults(|hash| names.shown(hash)) {
            note(progress, &mut skipped.damaged, "damaged region", &fault);
        }
        loader.begin();
        for stored in &contents.stored {
            interrupt::check()?;
            let key = names.get(stored.hash);
            if let Some(key) = key {
                check_lengths(key.len(), 0).map_err(Failure::Input)?;
                examples.offer(key);
            }
            let staged = loader.stage(&mut stored.open(&self.file), progress)?;
            let staged = staged.or_fail(|error| input::failure(&self.name, error))?;
            loader.add_hashed(stored.hash, key, staged, Position::Byte(stored.offset + stored.length))?;
        }
        let unused =
            names.len() - named - contents.damaged.iter().filter(|(hash, _)| is_named(*hash)).count();
        if unused > 0 {
            let keys = counted(unused as u64, "key", "keys");
            progress.note(&format!("the container has no value for {keys} from the --keys file"));
        }
        Ok(skipped)
    }
}
