//! Decides whether a network server may start on a store. `Store::lock_for_server` calls this before the
//! server accepts clients.
//!
//! The leader of a shared store applies only its own options. A server must pass two checks:
//!
//! 1. It takes the server lock, which keeps a second server out. The lock is a flag, so it ends with its
//!    process.
//! 2. It compares its options with those of the leader. Some are settings that the log records. The leader
//!    publishes the others in the file `head`.
//!
//! Invariants: at most one server writes to a store, because a server keeps leases and subscriptions in its
//! memory. A server starts only if the leader applies its options, except for `whole_history`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Handle;
use crate::compression::Compression;
use crate::env::Permission;
use crate::error::{Error, ErrorKind, Result};
use crate::log::head::{Flag, Flags, Word, WriterOptions};
use crate::options::{Retention, SizeBound};
use crate::write::settings::encode_retention;

/// The name of the only option that the leader may ignore without keeping a server from starting.
///
/// Every server of etcd's protocol has this option, and must be able to restart beside local writers. A read
/// beyond the leader's history fails with an error, so a warning is enough.
const WHOLE_HISTORY: &str = "`whole_history`";

/// The server lock on a disk without flags, where no other process can share the store. It holds the store's
/// `is_served`, and clears it when it is dropped.
struct LocalLock(Arc<AtomicBool>);

impl Drop for LocalLock {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Handle {
    /// Keeps other servers out until the result is dropped. Retries both checks until the lock timeout of the
    /// options has passed.
    pub(crate) fn lock_for_server(&self) -> Result<Box<dyn Send>> {
        let options = self.current().state.options.clone();
        options.while_locked(|| {
            let lock = self.try_lock_for_server()?;
            let mut names = self.overridden_options()?;
            names.retain(|name| *name != WHOLE_HISTORY);
            self.fail_if_overridden(&names)?;
            Ok(lock)
        })
    }

    /// Makes all further reads verify their values.
    pub(crate) fn verify_every_read(&self) {
        if let Self::Following(follower, _) = self {
            follower.verify_in_later_generations();
        }
        let state = &self.current().state;
        state.options.verify_reads.raise_to_always();
        // A replayed state has a copy of the former options.
        state.replayed.release();
    }

    /// Fails while the leader overrides an option of this handle.
    pub(crate) fn check_options(&self) -> Result<()> {
        self.fail_if_overridden(&self.overridden_options()?)
    }

    /// Takes the server lock. Fails with `Locked` if another server has it.
    fn try_lock_for_server(&self) -> Result<Box<dyn Send>> {
        let state = &self.current().state;
        state.lifecycle.check_open()?;
        if let Some(flags) = Flags::open(&*state.options.environment.disk, &state.dir, Permission::Read)? {
            // `is_raised` sees only the flags of other holders. Each server raises its flag before it looks,
            // so two servers cannot overlook each other.
            flags.raise(Flag::Server)?;
            let has_other_server = flags.is_raised(Flag::Server)?;
            if !has_other_server {
                return Ok(Box::new(flags));
            }
        } else {
            let has_other_server = state.lifecycle.is_served.swap(true, Ordering::AcqRel);
            if !has_other_server {
                return Ok(Box::new(LocalLock(Arc::clone(&state.lifecycle.is_served))));
            }
        }
        let text =
            format!("{} has a server already; connect to that server, or stop it", state.dir.display());
        Err(Error::new(ErrorKind::Locked, text))
    }

    /// The names of this handle's options that the leader does not apply.
    fn overridden_options(&self) -> Result<Vec<&'static str>> {
        let mut names = Vec::new();
        // Only a writer of a shared store can have another process as its leader.
        let Self::Following(follower, Some(_member)) = self else { return Ok(names) };
        let generation = follower.current();
        if generation.is_writer() {
            // This process is the leader.
            return Ok(names);
        }
        let options = &follower.options;

        // The settings that the log records. An option that this handle leaves open agrees with any setting.
        let recorded = generation.store.state.current_settings()?;
        let recorded_retention = encode_retention(recorded.retention().unwrap_or(Retention::Automatic));
        if options.retention.is_some_and(|wanted| encode_retention(wanted) != recorded_retention) {
            names.push("`retention`");
        }
        if options.history_bytes.is_some() && options.history_bytes != recorded.history_bytes() {
            names.push("`history_bytes`");
        }
        let recorded_bound = recorded.size_bound().unwrap_or(SizeBound::NONE);
        // The store may convert a stated bound before it applies it, so the converted bounds are compared.
        let settings = generation.store.committer.settings();
        if options
            .size_bound
            .is_some_and(|wanted| settings.converted(wanted) != settings.converted(recorded_bound))
        {
            names.push("size bound");
        }

        // The options that the leader publishes in the file `head`.
        let epoch = generation.word(Word::Epoch);
        let leader_options = WriterOptions::decode(generation.word(Word::Options), epoch);
        let own_options = WriterOptions::of(options);
        // A leader with a full disk may not have recorded its compression yet.
        let leader_compresses = leader_options.compresses || recorded.compression() == Some(Compression::Lz4);
        if options.compression.is_some() && own_options.compresses != leader_compresses {
            names.push("`compression`");
        }
        if own_options.whole_history && !leader_options.whole_history {
            names.push(WHOLE_HISTORY);
        }
        Ok(names)
    }

    /// Fails with `Locked` and lists the overridden options, unless `names` is empty.
    fn fail_if_overridden(&self, names: &[&str]) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let text = format!(
            "another writer leads {}, and does not apply the server's {}; start the server first, or give that \
             writer the same options and version",
            self.dir().display(),
            names.join(" and ")
        );
        Err(Error::new(ErrorKind::Locked, text))
    }
}
