//! The lock of a member's exclusive transaction. A thread renews it, and takes it along to the next leader.
//!
//! Invariants: the flag of a leader's epoch is raised before that leader can grant the lock. The member resumes a lock
//! only if the previous leader cannot have taken its holder for idle.

use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use pentad_turns::{Claim, Lease, Renewals};

use super::member::{Member, RequestKind};
use super::request::{self, Connection, Grant, Purpose};
use super::turns::Turn;
use crate::error::Result;
use crate::log::head::{Flag, Flags, Word};
use crate::open::follow::required_flags;
use crate::write::executor::Executor;

const RENEWAL_PERIOD: Duration = Duration::from_millis(100);

/// The lock in one leader.
struct Lock {
    grant: Grant,
    connection: Connection,
    _flags: Flags,
}

impl Member {
    /// Waits for the lock of an exclusive transaction.
    pub(super) fn lock(self: &Arc<Self>, claim: &Claim, lease: &Arc<Lease>) -> Result<Option<Turn>> {
        let mut renewals = Renewals::new(lease, claim.length());
        let Some(lock) = self.ask_for_lock(claim, None)? else { return Ok(None) };
        let id = lock.grant.id;
        if !lock.connection.protocol.has_leases() {
            return Ok(Some(Turn { id, guard: Box::new(lock.connection) }));
        }
        renewals.confirm();
        let (guard, ended) = mpsc::channel::<()>();
        let keeper = Keeper { member: Arc::downgrade(self), claim: claim.clone(), renewals, lock };
        self.spawn(move || keeper.run(&ended))?;
        Ok(Some(Turn { id, guard: Box::new(guard) }))
    }

    fn ask_for_lock(&self, claim: &Claim, earlier: Option<Grant>) -> Result<Option<Lock>> {
        let mut connection = None;
        let (id, epoch, flags) = self.call(&mut connection, None, RequestKind::Claim, |connection, _| {
            // The flags of the member itself are invisible to it, and it may become the leader.
            let flags = required_flags(&self.follower.dir, &self.follower.options)?;
            let epoch = flags.map_head(false)?.ok_or(io::ErrorKind::NotFound)?.load(Word::Epoch);
            flags.raise(Flag::Lock(epoch))?;
            let id = request::send_claim(connection, claim, earlier.map_or(Purpose::Turn, Purpose::Resume))?;
            Ok((id, epoch, flags))
        })?;
        Ok(id.zip(connection).map(|(id, connection)| Lock {
            grant: Grant { id, epoch },
            connection,
            _flags: flags,
        }))
    }
}

/// The state of the thread that renews a lock. Its drop ends the lock, and reports that to the holder.
struct Keeper {
    member: Weak<Member>,
    claim: Claim,
    renewals: Renewals,
    lock: Lock,
}

impl Keeper {
    fn run(mut self, ended: &Receiver<()>) {
        while ended.recv_timeout(RENEWAL_PERIOD) == Err(RecvTimeoutError::Timeout) {
            let Some(member) = self.member.upgrade().filter(|member| member.check_writable().is_ok()) else {
                // The calls of the holder report the close.
                if let Some(lease) = self.claim.lease() {
                    lease.end();
                }
                return;
            };
            let answer = request::send_renewal(&mut self.lock.connection, self.renewals.begin());
            let is_held = match answer {
                Ok(is_held) => is_held,
                // A leader that was only paused goes on without the lock.
                Err(e) if e.kind() == io::ErrorKind::TimedOut => false,
                Err(_) => self.resume(&member),
            };
            if !is_held {
                return;
            }
            self.renewals.confirm();
        }
    }

    /// Returns whether the next leader has taken the lock over.
    fn resume(&mut self, member: &Member) -> bool {
        if !self.renewals.is_confirmed() {
            return false;
        }
        match member.ask_for_lock(&self.claim, Some(self.lock.grant)) {
            Ok(Some(lock)) => {
                self.lock = lock;
                true
            }
            Ok(None) | Err(_) => false,
        }
    }
}
