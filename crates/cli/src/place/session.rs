//! Opens the place of one verb.
//!
//! A verb passes its work as a closure to [`read`], [`open`] or [`files`]. These build a [`Session`] from the
//! arguments; a verb with a second store, such as `copy`, builds its own. [`Session::open`] then:
//!
//! 1. opens the store in the mode that the [`Access`] needs,
//! 2. enters the namespace of `--namespace`, if there is one,
//! 3. runs the work, and
//! 4. closes the store.
//!
//! `read` is for a verb with `--at`, `--damaged` or `--consistency`, and derives the access from them. `open`
//! takes the access as it is. `files` accepts only a directory, and gives the work the engine's `Store`
//! instead of a `Place`.
//!
//! Invariant: a store that was opened is closed, and an error from closing is never lost. It fails an
//! otherwise successful verb on a directory, and is a warning in every other case. Reading verbs open the
//! store read-only and create nothing.

use std::path::Path;
use std::sync::Arc;

use pentad_any::{AsyncStore, LocalOptions, OpenMode};
use pentad_client::{Client, Security};
use pentad_engine::{Alignment, Options, Skipped, Store};
use pentad_keyspace::{Address, At, ErrorKind};

use crate::args::{AlignmentArgs, AsOf, Global, KeyFile, Reading, TableArgs};
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::bucket;
use crate::place::node_directory::{check_writable, store_to_read};
use crate::place::spill_buffer::SpillBuffer;
use crate::terminal::output::warn;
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
    /// A missing store has no table, so it is created only for a new table or for plain keys.
    pub(crate) fn for_table(table: &TableArgs) -> Self {
        if table.name.is_some() && table.key_type.is_none() { Self::Write } else { Self::Create }
    }

    pub(crate) fn is_write(self) -> bool {
        matches!(self, Self::Write | Self::Create)
    }
}

/// The address of a place, and the settings for opening it.
#[derive(Debug)]
pub(crate) struct Session<'a> {
    pub(crate) global: &'a Global,
    pub(crate) address: Address,
    /// The namespace to enter; `None` for the main keyspace.
    pub(crate) namespace: Option<&'a str>,
    /// The options of the engine, for a directory.
    pub(crate) options: Options,
    /// The security settings of the connection, for a cluster.
    pub(crate) security: Security,
    /// The file with the encryption key, for a bucket.
    pub(crate) key_file: Option<&'a KeyFile>,
    /// The state that the view of the place shows: the present at some consistency, or the commit of `--at`.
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
        Self { global, address, namespace: global.namespace(), options, security, key_file, at: At::NOW }
    }

    /// Gives a target the chosen alignment, or else the alignment of the source.
    pub(crate) fn aligned(self, chosen: AlignmentArgs, of_source: Option<Alignment>) -> Result<Self> {
        if chosen.alignment.is_some() && !matches!(self.address, Address::Directory(_)) {
            return Err(Failure::Usage("--alignment needs a directory as the target".to_owned()));
        }
        let alignment = chosen.alignment.or(of_source).unwrap_or_default();
        Ok(Self { options: self.options.alignment(alignment), ..self })
    }

    /// Refuses `option` unless the place is a directory.
    pub(crate) fn check_directory(&self, option: &str) -> Result<()> {
        let message = match self.address {
            Address::Directory(_) => return Ok(()),
            Address::Cluster(_) => {
                format!("{option} is for a store in a directory, --store DIR, and not for --endpoints")
            }
            Address::Bucket(_) => format!("{option} is not available for a store on object storage"),
        };
        Err(Failure::Usage(message))
    }

    /// The level of `--consistency`, or the default. Refuses the option unless the place is a cluster.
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
        let consistency = self.consistency(reading.consistency)?;
        let access = match as_of.at {
            Some(_) if reading.damaged => {
                return Err(Failure::Usage("--at and --damaged cannot be used together".to_owned()));
            }
            Some(_) => Access::History,
            None if reading.damaged => {
                self.check_directory("--damaged")?;
                Access::Damaged
            }
            None => Access::Read,
        };
        let at = as_of.at.map_or(At::Now(consistency), At::Commit);
        Session { at, ..self }.open(access, work)
    }

    /// Opens the place, runs `work` on it, and closes it.
    pub(crate) fn open<T>(&self, access: Access, work: impl FnOnce(&Place) -> Result<T>) -> Result<T> {
        let opened = self.open_store(access)?;
        if let Some(store) = opened.as_engine() {
            return run_and_close(store, || self.run_in_place(&opened, access, work));
        }
        // The place is a cluster or a bucket.
        let result = self.run_in_place(&opened, access, work);
        // The verb has waited for its commits, so a failed close loses none. It is only a warning, because an
        // exit code for failure would make a script repeat them.
        if let Err(error) = opened.keyspace().close() {
            warn(&format!("the store did not close cleanly, but it keeps all acknowledged commits: {error}"));
        }
        result
    }

    /// Runs `work` on the main keyspace of the open store, or on the namespace of this session.
    fn run_in_place<T>(
        &self,
        opened: &AsyncStore,
        access: Access,
        work: impl FnOnce(&Place) -> Result<T>,
    ) -> Result<T> {
        let shown = match &self.address {
            Address::Directory(path) => path.display().to_string(),
            Address::Cluster(endpoints) => endpoints.join(","),
            Address::Bucket(url) => url.clone(),
        };
        let mut place =
            Place::new(Arc::clone(opened.keyspace()), shown, opened.as_engine().cloned(), self.at);
        place.client = opened.as_client().cloned();
        if matches!(self.at, At::Commit(_)) {
            place.needs(place.capabilities().history, "--at")?;
        }
        match self.namespace {
            Some(name) if access == Access::Create => work(&place.create_part(name)?),
            Some(name) => work(&place.part(name)?),
            None => work(&place),
        }
    }

    fn open_store(&self, access: Access) -> Result<AsyncStore> {
        let mode = match access {
            // With `ReadOnce`, a bucket stays at its last durable commit, and is not written.
            Access::Read | Access::History => OpenMode::ReadOnce,
            Access::Damaged => OpenMode::Damaged,
            Access::Write | Access::Create => OpenMode::Write,
        };
        if self.global.take_over && access.is_write() && !matches!(self.address, Address::Bucket(_)) {
            return Err(Failure::Usage("--take-over is for a store in a bucket".to_owned()));
        }
        let options = match &self.address {
            Address::Directory(given_path) => return self.open_directory(given_path, access, mode),
            Address::Cluster(_) => {
                let client = Client::builder().security(self.security.clone());
                pentad_any::Options::new().cluster(client.value_buffer(SpillBuffer::boxed))
            }
            Address::Bucket(url) => {
                let encryption_key = self.key_file.map(KeyFile::read).transpose()?;
                bucket::session_options(self.global, url, encryption_key, access)?
            }
        };
        Ok(options.open_address(&self.address, mode)?)
    }

    /// Opens the store in a directory. If the directory belongs to a stopped node of a cluster, a reading
    /// verb opens the store within it, and a writing verb is refused.
    fn open_directory(&self, given_path: &Path, access: Access, mode: OpenMode) -> Result<AsyncStore> {
        let path = if access.is_write() {
            check_writable(given_path)?;
            given_path.into()
        } else {
            store_to_read(given_path)?
        };
        let engine = match access {
            Access::Write | Access::Create => self.options.clone().create(access == Access::Create),
            // The memory for old versions gets no limit. This open indexes every version anyway, and a limit
            // would refuse commits that `stats` reports as readable.
            Access::History => self.options.clone().whole_history(true).history_bytes(u64::MAX),
            Access::Read | Access::Damaged => self.options.clone(),
        };
        let options = pentad_any::Options::new().directory(LocalOptions::new().engine(engine));
        let opened = options.open_address(&Address::Directory(path.to_path_buf()), mode);
        let opened = opened.map_err(|error| match error.kind() {
            // The two paths differ only for the store within a node.
            ErrorKind::Locked if given_path != path => Failure::Refused(format!(
                "a node is running in {}; ask the cluster with --endpoints HOST:PORT, or stop the node first",
                given_path.display()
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
    // The open has skipped these regions. A region is `made_up_for` if another copy has replaced it.
    let mut missing = skipped.iter().filter(|skipped| !skipped.made_up_for);
    let Some(first) = missing.next() else { return };
    let regions = missing.count() as u64 + 1;
    warn(&format!(
        "{} is damaged and {} skipped, the first at {} offset {} ({}); values may be older than the \
         acknowledged ones, and deleted keys may be back",
        path.display(),
        human::counted(regions, "region is", "regions are"),
        first.file.display(),
        first.offset,
        first.what,
    ));
}

/// Runs `work`, closes the store, and warns of a checkpoint that could not be read or written.
fn run_and_close<T>(store: &Store, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let read_failure = store.stats().checkpoint_failure;
    if let Some(failure) = &read_failure {
        warn(&format!("a checkpoint could not be read, so opening took longer: {failure}"));
    }
    let result = work();
    let closed = store.close();
    // One field reports both kinds of failure. So only a changed value means that a write has failed.
    let write_failure =
        store.stats().checkpoint_failure.filter(|failure| Some(failure) != read_failure.as_ref());
    if closed.is_ok()
        && let Some(failure) = write_failure
    {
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
