//! Admits the network server of a store.
//!
//! A network server raises a flag that keeps a second one out. It compares its options with the recorded
//! settings, and with the options that the leader stores in the head.
//!
//! Invariants: at most one server writes to a store, because it keeps leases and subscriptions in its memory. It
//! starts only if the leader applies its options.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::handle::Handle;
use crate::compression::Compression;
use crate::error::{Error, ErrorKind, Result};
use crate::log::head::{Flag, Flags, Word, WriterOptions};
use crate::options::{Retention, SizeBound};
use crate::write::settings::encode_retention;

/// Every server of etcd's protocol has this option, and must be able to restart beside local writers. A read
/// beyond the leader's history fails with an error, so a warning is enough.
const WHOLE_HISTORY: &str = "`whole_history`";

/// The lock of a store that no other handle can open.
struct LocalLock(Arc<AtomicBool>);

impl Drop for LocalLock {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Handle {
    /// Keeps other servers out until the result is dropped.
    pub(crate) fn lock_for_server(&self) -> Result<Box<dyn Send>> {
        let options = self.current().state.options.clone();
        options.while_locked(|| {
            let lock = self.try_lock_for_server()?;
            let mut names = self.overridden_options()?;
            names.retain(|name| *name != WHOLE_HISTORY);
            self.refuse(&names)?;
            Ok(lock)
        })
    }

    /// Fails while the leader overrides an option of this handle.
    pub(crate) fn check_options(&self) -> Result<()> {
        self.refuse(&self.overridden_options()?)
    }

    fn try_lock_for_server(&self) -> Result<Box<dyn Send>> {
        let state = &self.current().state;
        state.lifecycle.check_open()?;
        if let Some(flags) = Flags::open(&*state.options.environment.disk, &state.dir, false)? {
            flags.raise(Flag::Server)?;
            if !flags.is_raised(Flag::Server)? {
                return Ok(Box::new(flags));
            }
        } else if !state.lifecycle.is_served.swap(true, Ordering::AcqRel) {
            return Ok(Box::new(LocalLock(Arc::clone(&state.lifecycle.is_served))));
        }
        let text =
            format!("{} has a server already; connect to that server, or stop it", state.dir.display());
        Err(Error::new(ErrorKind::Locked, text))
    }

    /// The names of this handle's options that the leader does not apply.
    fn overridden_options(&self) -> Result<Vec<&'static str>> {
        let mut names = Vec::new();
        let Self::Following(follower, Some(_)) = self else { return Ok(names) };
        let generation = follower.current();
        if generation.is_writer() {
            return Ok(names);
        }
        let options = &follower.options;
        let recorded = generation.store.state.current_settings()?;
        let retention = encode_retention(recorded.retention().unwrap_or(Retention::Automatic));
        if options.retention.is_some_and(|wanted| encode_retention(wanted) != retention) {
            names.push("`retention`");
        }
        if options.history_bytes.is_some() && options.history_bytes != recorded.history_bytes() {
            names.push("`history_bytes`");
        }
        let bound = recorded.size_bound().unwrap_or(SizeBound::NONE);
        let own = generation.store.committer.settings();
        if options.size_bound.is_some_and(|wanted| own.converted(wanted) != own.converted(bound)) {
            names.push("size bound");
        }
        let epoch = generation.word(Word::Epoch);
        let leader = WriterOptions::decode(generation.word(Word::Options), epoch);
        let wanted = WriterOptions::of(options);
        // A leader of version 0.1.1 does not record its compression.
        let compresses = leader.compresses || recorded.compression() == Some(Compression::Lz4);
        if options.compression.is_some() && wanted.compresses != compresses {
            names.push("`compression`");
        }
        if wanted.whole_history && !leader.whole_history {
            names.push(WHOLE_HISTORY);
        }
        Ok(names)
    }

    fn refuse(&self, names: &[&str]) -> Result<()> {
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
