//! The lock of an exclusive transaction in a member of a shared store.
//!
//! The leader grants the lock and ends it if the transaction stays idle.
//!
//! 1. The member raises the flag `Lock` with the leader's epoch, and asks for the lock on a new connection.
//! 2. A thread, the [`Keeper`], sends a renewal on that connection every 100 ms. A renewal says whether the
//!    transaction has been active, and the answer says whether the lock still holds.
//! 3. If the connection breaks, the keeper asks the next leader to *resume* the lock. The flag makes that
//!    leader wait for this request.
//! 4. When the transaction drops its turn, the keeper ends and closes the connection, which releases the
//!    lock.
//!
//! Invariants: the flag of a leader's epoch is raised before that leader can grant the lock. The member resumes a lock
//! only if the previous leader cannot have taken its holder for idle.

use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use pentad_core::turns::{Claim, Lease, Renewals};

use super::member::{Member, RequestKind};
use super::request::{self, Connection, Grant, Purpose};
use super::turns::Turn;
use crate::env::Permission;
use crate::error::Result;
use crate::log::head::{Flag, Flags, Word};
use crate::open::follow::required_flags;
use crate::write::executor::Executor;

const RENEWAL_PERIOD: Duration = Duration::from_millis(100);

/// A lock that one leader has granted.
struct Lock {
    grant: Grant,
    /// The lock lasts as long as this connection.
    connection: Connection,
    /// Keeps the flag of the leader's epoch raised.
    _flags: Flags,
}

impl Member {
    /// Waits for the lock of an exclusive transaction; `None` if the leader does not grant it.
    pub(super) fn lock(self: &Arc<Self>, claim: &Claim, lease: &Arc<Lease>) -> Result<Option<Turn>> {
        let mut renewals = Renewals::new(lease, claim.length());
        let Some(lock) = self.ask_for_lock(claim, None)? else { return Ok(None) };
        let id = lock.grant.id;
        renewals.confirm();
        // Nothing is sent on this channel. The drop of `guard` disconnects it, which ends the keeper.
        let (guard, ended) = mpsc::channel::<()>();
        let keeper = Keeper { member: Arc::downgrade(self), claim: claim.clone(), renewals, lock };
        self.spawn(move || keeper.run(&ended))?;
        Ok(Some(Turn { id, guard: Box::new(guard) }))
    }

    /// Asks the present leader for the lock. `earlier` is the grant of the previous leader, if the lock is
    /// resumed.
    fn ask_for_lock(&self, claim: &Claim, earlier: Option<Grant>) -> Result<Option<Lock>> {
        let purpose = earlier.map_or(Purpose::Turn, Purpose::Resume);
        let mut connection = None;
        let (id, epoch, flags) = self.call(&mut connection, None, RequestKind::Claim, |connection, _| {
            // The lock needs its own set of flags. A set cannot see its own flags, and this member must see
            // the flag if it becomes the next leader.
            let flags = required_flags(&self.follower.dir, &self.follower.options)?;
            let epoch = flags.map_head(Permission::Read)?.ok_or(io::ErrorKind::NotFound)?.load(Word::Epoch);
            flags.raise(Flag::Lock(epoch))?;
            let id = request::send_claim(connection, claim, purpose)?;
            Ok((id, epoch, flags))
        })?;
        let Some((id, connection)) = id.zip(connection) else { return Ok(None) };
        Ok(Some(Lock { grant: Grant { id, epoch }, connection, _flags: flags }))
    }
}

/// The state of the thread that renews a lock. Its drop ends the lock, and reports that to the holder.
struct Keeper {
    member: Weak<Member>,
    claim: Claim,
    /// Tracks the activity of the transaction, and how long the leader is sure to keep the lock.
    renewals: Renewals,
    lock: Lock,
}

impl Keeper {
    /// Renews the lock until the transaction ends, the store is closed, or the lock is lost.
    fn run(mut self, ended: &Receiver<()>) {
        while ended.recv_timeout(RENEWAL_PERIOD) == Err(RecvTimeoutError::Timeout) {
            let Some(member) = self.member.upgrade().filter(|member| member.check_writable().is_ok()) else {
                // The store is closed. The lease ends without a loss, so that the calls of the holder report
                // the close instead.
                if let Some(lease) = self.claim.lease() {
                    lease.end();
                }
                return;
            };
            let was_active = self.renewals.begin();
            let answer = request::send_renewal(&mut self.lock.connection, was_active);
            let is_held = match answer {
                Ok(is_held) => is_held,
                // The leader is only paused. It finds the connection closed when it resumes, and ends the
                // lock.
                Err(e) if e.kind() == io::ErrorKind::TimedOut => false,
                Err(_) => self.resume(&member),
            };
            if !is_held {
                return;
            }
            self.renewals.confirm();
        }
    }

    /// Asks the next leader to take the lock over, and returns whether it did.
    fn resume(&mut self, member: &Member) -> bool {
        // After the confirmed time, the previous leader may have ended the lock and let others write.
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
