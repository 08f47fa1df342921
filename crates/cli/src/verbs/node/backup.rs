//! The continuous backup of `serve`.
//!
//! Invariant: a node copies only while it leads. Each round begins with a confirmed read, so a deposed leader adds no
//! stale state.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pentad_any::{BackupEvent, BackupOptions, BackupSubject, ContinuousBackup};
use pentad_client::wire::Role;
use pentad_engine::Store;
use pentad_keyspace::on_thread;
use pentad_local_backend::Directory;
use pentad_server::Server;
use pentad_server::telemetry::{BackupMonitor, BackupState};

use crate::args::{Global, ServeArgs};
use crate::error::{Failure, Result};
use crate::real_path::real_path;
use crate::verbs::maintenance::backup::{gap_line, options_for, refusal};
use crate::verbs::maintenance::follow::lag_line;

/// How long a start waits for a refusal of the target.
const START_MAX: Duration = Duration::from_secs(10);
/// How long a shutdown waits for the last round.
const STOP_MAX: Duration = Duration::from_secs(10);

/// The backup of a running server.
#[derive(Debug)]
pub(super) struct ServerBackup {
    backup: ContinuousBackup,
    server: Server,
}

/// Refuses a target that can never work.
pub(super) fn check(global: &Global, to: &Path) -> Result<()> {
    drop(options_for(global, to, None)?);
    if let pentad_keyspace::Address::Directory(to) = pentad_keyspace::Address::resolve(to)?
        && real_path(&to)?.starts_with(real_path(global.store()?)?)
    {
        return Err(Failure::Usage(format!("{} is inside the store; backups go elsewhere", to.display())));
    }
    Ok(())
}

impl ServerBackup {
    /// Starts the backup if the arguments ask for one. A node has no `store`.
    pub(super) fn start(
        global: &Global,
        arguments: &ServeArgs,
        server: &Server,
        store: Option<&Store>,
    ) -> Result<Option<Arc<Self>>> {
        let arguments = &arguments.backup;
        let Some(to) = &arguments.backup else { return Ok(None) };
        let mut options = BackupOptions::new()
            .target(options_for(global, to, None)?)
            .start_wait_max(START_MAX)
            .on_event(log);
        if let Some(age) = arguments.backup_keep_for {
            options = options.keep_for(age);
        }
        if let Some(interval) = arguments.backup_interval {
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

    /// Runs a last round. The store has all commits either way, so a failure is only logged.
    pub(super) async fn stop(self: Arc<Self>) {
        let stopping = async { on_thread("pentad-stop", move |_| self.backup.stop())?.await? };
        match tokio::time::timeout(STOP_MAX, stopping).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the last round of the backup has failed"),
            Err(_) => {
                tracing::warn!("the last round of the backup is unfinished; the next start continues it")
            }
        }
    }
}

/// Whether the server is the leader. The server of a plain store always leads.
fn leads(server: &Server) -> bool {
    server.owner().status().role() == Role::Leader
}

fn log(event: BackupEvent) {
    match event {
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

/// The backup holds its server, so the server must not hold the backup.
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
