//! `Source`: the directory or the server whose log `backup --follow` copies.
//!
//! Invariant: the source is asked to keep its log from the last durable round on.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use pentad_any::cluster_backup::{self, BackupError};
use pentad_client::{BackupStream, Client};
use pentad_engine::replica::{ArrivingBackup, BackupPosition, BackupSource, LentBackup};
use pentad_engine::{BackupInfo, BackupReport, Backups};
use pentad_keyspace::{key_hash, wait};

use super::backup::{failure_of, refusal};
use crate::args::Global;
use crate::error::{Failure, Result};
use crate::node_directory::store_to_read;
use crate::repository::Repository;

const PIECE_BYTES: usize = 1 << 20;

/// The store that a backup follows.
pub(super) struct Source<'a> {
    global: &'a Global,
    to: &'a Path,
    /// `None` for a server.
    directory: Option<BackupSource>,
    /// After a failure, the next round opens the directory again. The old source holds the log until then.
    has_directory_failed: bool,
    /// `None` for a directory, and after a failure.
    node: Option<Node>,
}

/// The node whose replica the backup follows.
struct Node {
    client: Client,
    address: String,
    /// The ids that its cluster had before its recoveries.
    former_ids: Vec<[u8; 16]>,
    /// The last segment of the last durable round with this node; 0 before the first one.
    copied_segment: u64,
}

/// The files of the store at one moment.
pub(super) enum Lent {
    Directory(Box<LentBackup>),
    Node(Box<BackupStream>, BackupPosition),
}

impl Lent {
    pub(super) fn position(&self) -> BackupPosition {
        match self {
            Self::Directory(lent) => lent.position(),
            Self::Node(_, position) => *position,
        }
    }
}

/// The result of a round.
pub(super) struct Saved {
    pub(super) report: BackupReport,
    /// The earlier backup that this round could not continue.
    pub(super) interrupted: Option<BackupInfo>,
    pub(super) is_preparing_base: bool,
}

impl<'a> Source<'a> {
    /// The store that the arguments name, for the backups in `to`.
    pub(super) fn of(global: &'a Global, to: &'a Path) -> Result<Self> {
        let mut source = Self { global, to, directory: None, has_directory_failed: false, node: None };
        if global.endpoints().is_none() {
            source.directory = Some(source.open_directory()?);
        }
        Ok(source)
    }

    fn open_directory(&self) -> Result<BackupSource> {
        let path = self.global.store()?;
        if store_to_read(path)? != path {
            let text = format!("{} belongs to a node; follow its cluster with --endpoints", path.display());
            return Err(Failure::Refused(text));
        }
        BackupSource::open(path, self.to, &self.global.options()).map_err(refusal)
    }

    /// The present state. `saved` is the end of the last durable round.
    pub(super) fn lend(&mut self, target: &Repository<'_>, saved: Option<BackupPosition>) -> Result<Lent> {
        let Some(endpoints) = self.global.endpoints() else {
            return self.lend_directory(saved).map(|lent| Lent::Directory(Box::new(lent)));
        };
        let node = self.node.take().map_or_else(|| self.connect(endpoints, target, saved), Ok)?;
        // The name outlasts a restart of this command, and hides the URL from the node.
        let name = format!("{:016x}", key_hash(self.to.as_os_str().as_encoded_bytes()));
        let client = node.client.with_deadline(cluster_backup::BEGIN_MAX);
        let opening = client.cluster().backup_round_from(&node.address, &name, node.copied_segment);
        let stream = wait(node.client.drive(opening))?;
        let position = BackupPosition::of_record(stream.record()).map_err(refusal)?;
        self.node = Some(node);
        Ok(Lent::Node(Box::new(stream), position))
    }

    fn lend_directory(&mut self, saved: Option<BackupPosition>) -> Result<LentBackup> {
        if self.has_directory_failed {
            let mut reopened = self.open_directory()?;
            if let Some(saved) = saved {
                reopened.release_before(saved)?;
            }
            self.directory = Some(reopened);
        }
        let lent = self.directory.as_mut().expect("a source without endpoints has a directory").lend();
        self.has_directory_failed = lent.is_err();
        lent.map_err(refusal)
    }

    /// Prefers the node of the last round, because only its log continues the backup.
    fn connect(
        &self,
        endpoints: &[String],
        target: &Repository<'_>,
        saved: Option<BackupPosition>,
    ) -> Result<Node> {
        let client = self.global.client().connect_blocking(endpoints)?;
        let known = saved.map(|saved| saved.incarnation);
        let known = known.or_else(|| cluster_backup::newest_replica(target.path, &target.options));
        let members = wait(client.drive(cluster_backup::in_order(&client, known)))?;
        let unanswered = || Failure::Cluster("no member of the cluster answers".to_owned());
        let address = members.into_iter().next().ok_or_else(unanswered)?;
        let former_ids = wait(client.drive(client.cluster().former_ids()));
        Ok(Node { client, address, former_ids, copied_segment: 0 })
    }

    /// Copies the parts of `lent` that the target lacks. A backup that covers `span_max` gets a successor.
    pub(super) fn copy(
        &self,
        lent: Lent,
        target: &Repository<'_>,
        span_max: Duration,
        interval: Duration,
    ) -> Result<Saved> {
        let (owner, record) = match &lent {
            Lent::Directory(lent) => (lent.position().incarnation, lent.record()),
            Lent::Node(stream, _) => (cluster_backup::cluster_id(stream)?, &stream.record()[..]),
        };
        let former_ids = self.node.as_ref().map_or(&[][..], |node| &node.former_ids);
        let mut arriving = Backups::receive_round(
            target.path,
            owner,
            former_ids,
            record,
            &target.options,
            span_max,
            interval,
        )
        .map_err(refusal)?;
        let (interrupted, is_preparing_base) = (arriving.interrupted(), arriving.is_preparing_base());
        let report = match lent {
            Lent::Directory(lent) => {
                copy_parts(&lent, &mut arriving).and_then(|()| arriving.finish()).map_err(BackupError::Local)
            }
            Lent::Node(stream, _) => {
                let client = &self.node.as_ref().expect("a node has lent the backup").client;
                let mut progress = |_, _| ControlFlow::Continue(());
                wait(client.drive(cluster_backup::transfer(*stream, arriving, &mut progress)))
            }
        };
        Ok(Saved { report: report.map_err(failure_of)?, interrupted, is_preparing_base })
    }

    /// Lets the store compact the log that is durable in the target.
    pub(super) fn release_before(&mut self, saved: BackupPosition) -> Result<()> {
        if let Some(node) = &mut self.node {
            node.copied_segment = saved.segment;
        }
        if let Some(directory) = &mut self.directory {
            directory.release_before(saved)?;
        }
        Ok(())
    }
}

/// A pinned file takes space in the store after its compaction, so each pin ends as early as possible.
fn copy_parts(lent: &LentBackup, arriving: &mut ArrivingBackup) -> pentad_engine::Result<()> {
    let parts = Vec::from_iter(arriving.missing().cloned());
    lent.unpin_except(&parts)?;
    for (number, part) in parts.iter().enumerate() {
        let mut piece = vec![0; PIECE_BYTES];
        for at in (part.start..part.end).step_by(PIECE_BYTES) {
            piece.truncate(usize::try_from(part.end - at).unwrap_or(PIECE_BYTES));
            lent.read(&part.name, at, &mut piece)?;
            arriving.write(number, &piece)?;
        }
        lent.unpin(&part.name)?;
    }
    Ok(())
}
