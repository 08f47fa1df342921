//! A key lives as long as its time to live says, whichever node leads and whatever the wall clocks show.

use bytes::Bytes;
use pentad_protocol::wire::{self, Consistency, expiry::When};

use crate::simulation::client::{Client, Outcome, put, read, read_surely};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{MS, count, fail, time_ns};
use crate::simulation::faults::Fault;
use crate::simulation::timers::pass;

/// The error of the time after a change of leader: the latency of a message, and the steering.
const EARLY_MAX_NS: u64 = 100 * MS;
/// The time for noticing a deadline and committing a clock entry, on a slow clock and a slow disk.
const LATE_MAX_NS: u64 = 400 * MS;

/// Puts a new key. Returns it if the put was acknowledged.
async fn put_for(client: &mut Client, lives_ns: u64) -> Option<[Bytes; 1]> {
    let key = Bytes::from(format!("expiring-{}", time_ns()));
    let expiry = wire::Expiry { when: Some(When::AfterNs(lives_ns)) };
    let outcome = client.write(Vec::new(), vec![put(key.clone(), Bytes::new(), Some(expiry))]).await;
    (outcome == Outcome::Applied).then_some([key])
}

/// Checks amid faults that no key expires early or returns.
pub(in crate::simulation) async fn client() {
    const LIVES_NS: u64 = 2_000 * MS;
    let plan = &cluster().plan;
    // A node that starts takes the time from wall clocks, or from one message that may be late.
    let starts = [Fault::Crash, Fault::Blackout, Fault::Restart, Fault::DiskError, Fault::Join];
    let has_bound = plan.drift_per_mille == 0 && !plan.faults.iter().any(|fault| starts.contains(fault));
    let mut client = Client::new();
    while client.goes_on().await {
        let invoked_ns = time_ns();
        let Some(key) = put_for(&mut client, LIVES_NS).await else { continue };
        let mut absences = 0;
        while absences < 2 && client.goes_on().await {
            let Some((values, _)) = read(&cluster().any(), &key, Consistency::Linearizable).await else {
                continue;
            };
            let age_ns = time_ns() - invoked_ns;
            match values[0] {
                Some(_) if absences > 0 => fail("expiry", format!("{key:?} has returned")),
                Some(_) => {}
                None if has_bound && age_ns + EARLY_MAX_NS < LIVES_NS => {
                    fail("expiry", format!("{key:?} is gone after {} ms", age_ns / MS));
                }
                None => absences += 1,
            }
        }
    }
}

/// Checks that a key expires in time although nobody writes, under one leader with the same members.
pub(in crate::simulation) async fn check_at_rest() {
    const LIVES_NS: u64 = 200 * MS;
    let mut client = Client::new();
    loop {
        let before = cluster().ledger.borrow().reconfigurations();
        let Some(key) = put_for(&mut client, LIVES_NS).await else { continue };
        pass(LIVES_NS + LATE_MAX_NS).await;
        if read_surely(&key).await[0].is_none() {
            return count("expiries in time");
        }
        if before == cluster().ledger.borrow().reconfigurations() {
            return fail("expiry", format!("{key:?} outlives its deadline"));
        }
    }
}
