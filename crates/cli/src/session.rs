//! Opens the place of one verb: a directory, a cluster or a bucket.
//!
//! Invariant: a store that was opened is closed, and an error from closing is never lost: it becomes the
//! failure of the verb, or is added to it. Reading verbs open the store read-only and create nothing.

use std::path::Path;
use std::sync::Arc;

use pentad_any::{AsyncStore, LocalOptions, OpenMode};
use pentad_client::{Client, Security};
use pentad_engine::{Options, Skipped, Store};
use pentad_keyspace::{Address, At, ErrorKind};

use crate::args::{AsOf, Global, KeyFile, Reading};
use crate::bucket;
use crate::error::{Failure, Result};
use crate::node_directory::{check_writable, store_to_read};
use crate::output::warn;
use crate::place::Place;
use crate::spill_buffer::SpillBuffer;
use crate::text::human;

/// The purpose for which a place is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Reading, concurrently with other readers.
    Read,
    /// Reading, with all retained versions.
    History,
    /// Reading the intact data of a damaged directory, after a warning.
    Damaged,
    /// Writing to an existing store and namespace.
    Write,
    /// Writing; a missing store or namespace is created.
    Create,
}

impl Access {
    pub(crate) fn is_write(self) -> bool {
        matches!(self, Self::Write | Self::Create)
    }
}

/// The address of a place, and the settings for opening it.
#[derive(Debug)]
pub(crate) struct Session<'a> {
    pub(crate) address: Address,
    pub(crate) namespace: Option<&'a str>,
    /// For a directory.
    pub(crate) options: Options,
    /// For a cluster.
    pub(crate) security: Security,
    /// For a bucket.
    pub(crate) key_file: Option<&'a KeyFile>,
    /// The state that the view of the place shows.
    pub(crate) at: At,
}

/// Runs `work` on the place that the arguments name, for reading as of a commit or now.
pub(crate) fn read<T>(
    global: &Global,
    reading: Reading,
    as_of: AsOf,
    work: impl FnOnce(&Place) -> Result<T>,
) -> Result<T> {
    Session::of(global)?.read(reading, as_of, work)
}

/// Runs `work` on the place that the arguments name.
pub(crate) fn open<T>(global: &Global, access: Access, work: impl FnOnce(&Place) -> Result<T>) -> Result<T> {
    Session::of(global)?.open(access, work)
}

/// Runs `work` on the directory that the arguments name, for a verb about its files.
pub(crate) fn files<T>(
    global: &Global,
    options: Options,
    access: Access,
    work: impl FnOnce(&Store) -> Result<T>,
) -> Result<T> {
    let session = Session { options, ..Session::new(global, Address::Directory(global.store()?.into())) };
    session.open(access, |place| work(place.store.as_ref().expect("a directory has a store")))
}

impl<'a> Session<'a> {
    /// The place that the arguments name.
    pub(crate) fn of(global: &'a Global) -> Result<Self> {
        Ok(Self::new(global, global.address()?))
    }

    /// The place at `address`, with the settings and the namespace of the arguments.
    pub(crate) fn new(global: &'a Global, address: Address) -> Self {
        let options = global.options();
        let security = global.security.settings();
        let key_file = global.encryption_key_file.as_ref();
        Self { address, namespace: global.namespace(), options, security, key_file, at: At::NOW }
    }

    /// Refuses `option` unless the place is a directory.
    pub(crate) fn check_directory(&self, option: &str) -> Result<()> {
        Err(Failure::Usage(match self.address {
            Address::Directory(_) => return Ok(()),
            Address::Cluster(_) => {
                format!("{option} is for a store in a directory, --store DIR, and not for --endpoints")
            }
            Address::Bucket(_) => format!("{option} is not available for a store on object storage"),
        }))
    }

    /// The level of `--consistency`, which only a cluster takes.
    pub(crate) fn consistency(
        &self,
        level: Option<crate::args::ConsistencyLevel>,
    ) -> Result<pentad_keyspace::Consistency> {
        if level.is_some() && !matches!(self.address, Address::Cluster(_)) {
            return Err(Failure::Usage("--consistency is for a cluster, --endpoints HOST:PORT".to_owned()));
        }
        Ok(level.map(Into::into).unwrap_or_default())
    }

    /// Runs `work` on the place, for reading as of a commit or now.
    pub(crate) fn read<T>(
        self,
        reading: Reading,
        as_of: AsOf,
        work: impl FnOnce(&Place) -> Result<T>,
    ) -> Result<T> {
        let now = At::Now(self.consistency(reading.consistency)?);
        let access = match (reading.damaged, as_of.at) {
            (true, Some(_)) => {
                return Err(Failure::Usage("--at and --damaged cannot be used together".to_owned()));
            }
            (true, None) => {
                self.check_directory("--damaged")?;
                Access::Damaged
            }
            (false, Some(_)) => Access::History,
            (false, None) => Access::Read,
        };
        Session { at: as_of.at.map_or(now, At::Commit), ..self }.open(access, work)
    }

    /// Runs `work` on the place.
    pub(crate) fn open<T>(&self, access: Access, work: impl FnOnce(&Place) -> Result<T>) -> Result<T> {
        let opened = self.open_store(access)?;
        let enter = || {
            let shown = match &self.address {
                Address::Directory(path) => path.display().to_string(),
                Address::Cluster(endpoints) => endpoints.join(","),
                Address::Bucket(url) => url.clone(),
            };
            let mut place =
                Place::new(Arc::clone(opened.keyspace()), shown, opened.as_engine().cloned(), self.at);
            place.client = opened.as_client().cloned();
            place.needs(matches!(self.at, At::Now(_)) || place.capabilities().history, "--at")?;
            match self.namespace {
                Some(name) => work(&place.part(name, access == Access::Create)?),
                None => work(&place),
            }
        };
        if let Some(store) = opened.as_engine() {
            return run_and_close(store, enter);
        }
        let result = enter();
        // The verb has waited for its commits. A failure here would make a script repeat them.
        if let Err(error) = opened.keyspace().close() {
            warn(&format!("the store did not close cleanly, but it keeps all acknowledged commits: {error}"));
        }
        result
    }

    fn open_store(&self, access: Access) -> Result<AsyncStore> {
        let mode = match access {
            Access::Read | Access::History => OpenMode::ReadOnce,
            Access::Damaged => OpenMode::Damaged,
            Access::Write | Access::Create => OpenMode::Write,
        };
        let options = match &self.address {
            Address::Directory(named) => return self.open_directory(named, access, mode),
            Address::Cluster(_) => {
                let client = Client::builder().security(self.security.clone());
                pentad_any::Options::new().cluster(client.value_buffer(SpillBuffer::boxed))
            }
            Address::Bucket(url) => {
                bucket::open_options(url, self.key_file.map(KeyFile::read).transpose()?, access)?
            }
        };
        Ok(options.open_address(&self.address, mode)?)
    }

    /// Opens the store in a directory. A reading verb also takes the directory of a stopped node.
    fn open_directory(&self, named: &Path, access: Access, mode: OpenMode) -> Result<AsyncStore> {
        let path = if access.is_write() {
            check_writable(named)?;
            named.into()
        } else {
            store_to_read(named)?
        };
        let engine = match access {
            Access::Write | Access::Create => self.options.clone().create(access == Access::Create),
            // Such an open indexes every version anyway, and a limit would refuse commits that `stats` calls readable.
            Access::History => self.options.clone().whole_history(true).history_bytes(u64::MAX),
            Access::Read | Access::Damaged => self.options.clone(),
        };
        let options = pentad_any::Options::new().directory(LocalOptions::new().engine(engine));
        let opened = options.open_address(&Address::Directory(path.to_path_buf()), mode);
        let opened = opened.map_err(|error| match error.kind() {
            ErrorKind::Locked if named != path => Failure::Refused(format!(
                "a node is running in {}; ask the cluster with --endpoints HOST:PORT, or stop the node first",
                named.display()
            )),
            ErrorKind::StoreNotFound if access != Access::Create => Failure::NoStore(error),
            _ => error.into(),
        })?;
        if let (Access::Damaged, Some(store)) = (access, opened.as_engine()) {
            warn_of_damage(&path, store.skipped());
        }
        Ok(opened)
    }
}

/// Warns the reader of a damaged store, if something is missing.
fn warn_of_damage(path: &Path, skipped: &[Skipped]) {
    let mut missing = skipped.iter().filter(|skipped| !skipped.made_up_for);
    let Some(first) = missing.next() else { return };
    let places = missing.count() as u64 + 1;
    warn(&format!(
        "{} is damaged and {} skipped, the first at {} offset {} ({}); values may be older than the \
         acknowledged ones, and deleted keys may be back",
        path.display(),
        human::counted(places, "region is", "regions are"),
        first.file.display(),
        first.offset,
        first.what,
    ));
}

/// Runs `work`, closes the store, and warns of a checkpoint that could not be read or written.
fn run_and_close<T>(store: &Store, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let unread = store.stats().checkpoint_failure;
    if let Some(failure) = &unread {
        warn(&format!("a checkpoint could not be read, so opening took longer: {failure}"));
    }
    let result = work();
    let closed = store.close();
    let unwritten = store.stats().checkpoint_failure.filter(|failure| Some(failure) != unread.as_ref());
    if let (Ok(()), Some(failure)) = (&closed, unwritten) {
        warn(&format!("the next open will be slower because the checkpoint failed: {failure}"));
    }
    match (result, closed) {
        (Ok(value), Ok(())) => Ok(value),
        (Ok(_), Err(error)) => Err(error.into()),
        (Err(failure), Ok(())) => Err(failure),
        (Err(failure), Err(error)) => {
            warn(&format!("the store did not close cleanly: {error}"));
            Err(failure)
        }
    }
}
