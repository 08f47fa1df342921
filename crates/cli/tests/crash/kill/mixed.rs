//! Kills a process during puts, deletes, batches, streams, expiries and increments. Several threads write at
//! both levels of durability while another one prunes and compacts.

use std::time::Duration;

use crate::load::{History, Load};
use crate::settings;
use crate::support::Sandbox;

/// The longest time until the kill, in milliseconds.
const LIFE_MAX: u64 = 500;
/// Every other round starts that time only after this many steps, so that a slow machine tests the load too.
/// The other rounds start it with the process, and can kill it while it opens or recovers.
const STEPS_MIN: usize = 100;

#[test]
fn f13_f11_kills_amid_a_mixed_load_lose_nothing_that_was_acknowledged() {
    let name = "kill::mixed";
    let (seed, mut random) = settings::random(name);
    let rounds = settings::rounds(8);
    let sandbox = Sandbox::new();
    let path = sandbox.path("store");
    let mut history = History::new(seed);
    let (mut steps, mut unopened, mut compactions) = (0, 0, 0);
    for round in 0..rounds {
        let delay = Duration::from_millis(random.below(LIFE_MAX));
        let head_start = if (rounds - round) % 2 == 1 { STEPS_MIN } else { 0 };
        let reports = Load::start(&path, seed, round).after_steps(head_start).kill_after(delay);
        let recover = random.percent(60);
        history.check(&path, round, &reports, recover);
        if path.exists() && recover {
            let verified = sandbox.pentad(&["verify"]).output().unwrap();
            assert!(verified.status.success(), "seed {seed}, round {round}: {verified:?}");
        }
        steps += reports.acknowledged();
        unopened += u64::from(!reports.opened);
        compactions += reports.compactions;
    }
    println!(
        "{name}: {rounds} kills, {unopened} of them before the store was open, {steps} acknowledged steps, {compactions} \
         compactions"
    );
    // A harness that always kills too early would pass every check.
    assert!(steps as u64 > 20 * rounds, "only {steps} steps were acknowledged in {rounds} rounds");
}
