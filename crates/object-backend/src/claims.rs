//! Decides which program writes a store. Programs and servers use this one mechanism.
//!
//! A *claim* is an object `claims/NUMBER` beside the store, and the newest claim names the *holder*. A
//! conditional put adds the next claim, so only one of several rivals succeeds.
//!
//! | claim | added by | meaning |
//! | --- | --- | --- |
//! | held | a writer, at its open and after each question | The holder has the store. |
//! | question | a program that wants to write | The holder must show that it runs. |
//! | vacancy | a writer, at its close | The next writer opens at once. |
//!
//! The holder *checks* every second whether there is a newer claim, and answers a question by renewing its claim.
//! So an idle writer sends only gets, which cost a twelfth of a put. The asker takes the store if its question stays
//! unanswered for [`SILENCE`]. No step compares the clocks of two machines.
//!
//! Each check starts a *lease*, in which the holder may assume that no successor writes.
//!
//! | holder | lease | its successor first waits |
//! | --- | --- | --- |
//! | any writer | [`LEASE`], for all reads | [`SILENCE`], after its question |
//! | a server | [`SERVER_LEASE`], for linearizable reads | [`SERVER_WAIT`], if it is a server whose heartbeats got no answer |
//!
//! | file | contents |
//! | --- | --- |
//! | `list.rs` | the objects |
//! | `take.rs` | the way from an open to its own claim |
//! | `hold.rs` | the checks, the lease, and the vacancy at the end |
//!
//! Invariants: the open of SlateDB fences off all earlier writers, so no write depends on a claim or a clock. Only
//! `take_over` and versions before 0.2.0 open a store within the lease of its holder.

mod hold;
mod list;
mod take;
#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

pub(crate) use self::hold::Hold;
pub(crate) use self::list::Claims;
pub(crate) use self::take::{IfHeld, Standby, take};

/// The pause between two checks of the holder.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A holder that leaves a question unanswered for this time counts as dead.
const SILENCE: Duration = Duration::from_secs(20);
/// The margin to [`SILENCE`] covers clocks that run at different rates.
const LEASE: Duration = Duration::from_secs(15);
/// Servers of all versions rely on this time.
const SERVER_LEASE: Duration = Duration::from_secs(3);
/// A server's lease, with a margin for the clocks.
const SERVER_WAIT: Duration = Duration::from_millis(3_750);

/// A moment by two clocks. The monotonic clock may stand still while the machine is suspended, but the wall clock
/// goes on.
#[derive(Clone, Copy, Debug)]
struct Moment {
    monotonic: Instant,
    wall: SystemTime,
}

impl Moment {
    fn now() -> Self {
        Self { monotonic: Instant::now(), wall: SystemTime::now() }
    }

    /// The time since this moment, by the clock that has run further.
    fn age(&self) -> Duration {
        self.monotonic.elapsed().max(self.wall.elapsed().unwrap_or_default())
    }
}
