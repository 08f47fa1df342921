//! `OwnBundles`: the commands of the bundles that this node has proposed, so that it need not decode them.
//!
//! The leader encodes a bundle once, and the log and the network copy those bytes. Only followers decode
//! them: the leader keeps the commands of its last eight undecided bundles, and finds them by these bytes.
//!
//! Invariant: commands are returned only for the very bytes that they encode to. So a lost or a stale bundle costs a
//! decoding, and never changes a result.

use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use pentad_protocol::wire::complete::{Command, command::Kind};

use crate::command::{bundle, unbundle};

/// Usually two bundles are undecided. Without a majority their number grows.
const BUNDLES_MAX: usize = 8;

/// The bundles in the order of their proposals.
#[derive(Default)]
pub(crate) struct OwnBundles(Mutex<VecDeque<(Bytes, Vec<Command>)>>);

impl OwnBundles {
    /// The command of an entry: a lone command itself, or else a bundle.
    pub(in crate::raft) fn join(&self, commands: Vec<Command>) -> Command {
        let mut commands = match <[Command; 1]>::try_from(commands) {
            Ok([only]) => return only,
            Err(commands) => commands,
        };
        let joined = bundle(&mut commands);
        if let Some(Kind::Commands(bytes)) = &joined.kind {
            self.add(bytes.clone(), commands);
        }
        joined
    }

    fn add(&self, bytes: Bytes, commands: Vec<Command>) {
        let mut bundles = self.lock();
        if bundles.len() == BUNDLES_MAX {
            bundles.pop_front();
        }
        bundles.push_back((bytes, commands));
    }

    /// The commands of a decided bundle, whichever node has proposed it.
    pub(super) fn commands_of(&self, bytes: &Bytes) -> io::Result<Vec<Command>> {
        let Some(commands) = self.take(bytes) else { return unbundle(bytes) };
        // The simulation checks this for every bundle of a leader.
        debug_assert!(unbundle(bytes).is_ok_and(|decoded| decoded == commands));
        Ok(commands)
    }

    /// Earlier proposals have not entered the log, and are dropped.
    fn take(&self, bytes: &Bytes) -> Option<Vec<Command>> {
        let mut bundles = self.lock();
        let at = bundles.iter().position(|(own, _)| own == bytes)?;
        bundles.drain(..=at).next_back().map(|(_, commands)| commands)
    }

    /// Frees the requests that the commands refer to.
    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Bytes, Vec<Command>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keys and values of users do not belong in logs.
impl std::fmt::Debug for OwnBundles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OwnBundles").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use pentad_protocol::wire::complete::RequestId;

    use super::*;

    #[test]
    fn f33_only_equal_bytes_find_commands_and_undecided_bundles_do_not_pile_up() {
        let bundles = OwnBundles::default();
        let propose = |number| {
            let request = Some(RequestId { number, ..RequestId::default() });
            let command = Command { time_ns: 7, request, ..Command::default() };
            let Some(Kind::Commands(bytes)) = bundles.join(vec![command; 2]).kind else {
                panic!("no bundle")
            };
            bytes
        };
        let proposed = Vec::from_iter((0..10).map(propose));
        let is_known = |at: usize| {
            let decoded = unbundle(&proposed[at]).unwrap();
            bundles.take(&proposed[at]).inspect(|commands| assert_eq!(*commands, decoded)).is_some()
        };
        assert_eq!([1, 4, 4, 3, 5].map(is_known), [false, true, false, false, true]);
        bundles.clear();
        assert!(!is_known(6));
    }
}
