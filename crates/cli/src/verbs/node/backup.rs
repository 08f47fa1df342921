//! The continuous backup of `serve --backup`.
//!
//! `serve` calls `check` before it opens anything, `ServerBackup::start` once the server runs, and
//! `ServerBackup::stop` during its shutdown. In between, the backup runs its rounds on a thread of its own.
//! Its events go to the log, and its state appears in the metrics of the server.
//!
//! Invariant: a node of a cluster copies only while it leads. Each round begins with a confirmed read, so a
//! deposed leader adds no stale state.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pentad_any::{BackupEvent, BackupOptions, BackupSubject, ContinuousBackup, Options};
use pentad_client::wire::Role;
use pentad_engine::Store;
use pentad_keyspace::{Address, on_thread};
use pentad_local_backend::Directory;
use pentad_server::Server;
use pentad_server::telemetry::{BackupMonitor, BackupState};

use crate::args::{Global, ServeArgs};
use crate::error::{Failure, Result};
use crate::real_path::real_path;
use crate::verbs::maintenance::backup::{gap_line, options_for, refusal};
use crate::verbs::maintenance::follow::lag_line;

/// How long a start waits for the first round. If the target refuses the backup in that time, `serve` fails.
const START_MAX: Duration = Duration::from_secs(10);
/// How long a shutdown waits for the last round.
const STOP_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ServerBackup {
    backup: ContinuousBackup,
    server: Server,
}

/// Refuses a target `to` that can never work: one with unusable options, or a directory inside the store.
pub(super) fn check(global: &Global, to: &Path) -> Result<()> {
    drop(target_options(global, to)?);
    if let Address::Directory(directory) = Address::resolve(to)?
        && real_path(&directory)?.starts_with(real_path(global.store()?)?)
    {
        let text = format!("{} is inside the store; backups go elsewhere", directory.display());
        return Err(Failure::Usage(text));
    }
    Ok(())
}

/// The options that reach the backups at `to`.
fn target_options(global: &Global, to: &Path) -> Result<Options> {
    // The server of a bucket takes no backups, so the store never has a URL.
    let store_url = None;
    options_for(global, to, store_url)
}

impl ServerBackup {
    /// Starts the backup if the arguments ask for one. `store` is the plain store that the server serves, and
    /// `None` for a node of a cluster.
    pub(super) fn start(
        global: &Global,
        arguments: &ServeArgs,
        server: &Server,
        store: Option<&Store>,
    ) -> Result<Option<Arc<Self>>> {
        let settings = &arguments.backup;
        let Some(to) = &settings.backup else { return Ok(None) };
        let mut options = BackupOptions::new()
            .target(target_options(global, to)?)
            .start_wait_max(START_MAX)
            .on_event(log_event);
        if let Some(age) = settings.backup_keep_for {
            options = options.keep_for(age);
        }
        if let Some(interval) = settings.backup_interval {
            options = options.interval(interval);
        }
        let subject = match store {
            Some(store) => BackupSubject::Keyspace(Arc::new(Directory::new(store.clone()))),
            None => {
                let node = server.clone();
                options = options.only_while(move || leads(&node));
                BackupSubject::Keyspace(server.keyspace())
            }
        };
        let backup =
            subject.follow(to.as_os_str(), &options).map_err(|error| refusal(error.context("--backup")))?;
        tracing::info!(to = %to.display(), "a continuous backup is set up");
        let running = Arc::new(Self { backup, server: server.clone() });
        server.show_backup(Box::new(Monitor(Arc::downgrade(&running))));
        Ok(Some(running))
    }

    /// Runs a last round, and ends the backup. The store has all commits either way, so a failure is only
    /// logged.
    pub(super) async fn stop(self: Arc<Self>) {
        // `stop` blocks, so it runs on another thread. The start of that thread, the wait for it, and the
        // round itself can each fail.
        let stopping = async { on_thread("pentad-stop", move |_| self.backup.stop())?.await? };
        match tokio::time::timeout(STOP_MAX, stopping).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the last round of the backup has failed"),
            Err(_timed_out) => {
                tracing::warn!("the last round of the backup is unfinished; the next start continues it")
            }
        }
    }
}

/// Whether the server is the leader. The server of a plain store always leads.
fn leads(server: &Server) -> bool {
    server.owner().status().role() == Role::Leader
}

fn log_event(event: BackupEvent) {
    match event {
        // The round could not continue the earlier backup, and has begun a new one.
        BackupEvent::Copied { backup, interrupted: Some(earlier), .. } => {
            tracing::warn!("{}", gap_line(&earlier, &backup))
        }
        BackupEvent::Copied { backup, copied_bytes, .. } => {
            tracing::debug!(backup.number, backup.sequence, copied_bytes, "the backup has a new round");
        }
        BackupEvent::Failed(error, status) => tracing::warn!(%error, "{}", lag_line(&status)),
        BackupEvent::Warning(warning, _) => tracing::warn!("{warning}"),
    }
}

/// Gives the server the state of the backup, for its metrics and its status page.
///
/// The reference is weak to avoid a cycle: the backup holds its server, and the server holds this monitor.
#[derive(Debug)]
struct Monitor(Weak<ServerBackup>);

impl BackupMonitor for Monitor {
    fn state(&self) -> BackupState {
        let Some(running) = self.0.upgrade() else { return BackupState::default() };
        let status = running.backup.status();
        BackupState {
            is_active: leads(&running.server),
            lag: status.lag,
            sequence: status.sequence,
            failures: status.failures,
            error: status.last_error.map(|error| error.to_string()),
        }
    }
}
