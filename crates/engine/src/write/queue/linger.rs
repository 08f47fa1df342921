//! Decides when the commit thread spins for the next job before it sleeps.
//!
//! A task that awaits one durable commit after another would pay for two wakeups in each: its own, and that of
//! the commit thread. On a fast disk they take as long as the sync. A short spin saves the second one.
//!
//! Invariant: a store whose commits come far apart spins after only one group in [`SKIPS_MAX`] + 1.

const SKIPS_MAX: u32 = 64;

/// Exponential backoff after spins in which no job came.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// The number of groups to skip after the last failed spin, and how many of them remain.
    skips: u32,
    skips_left: u32,
}

impl Linger {
    /// Calls `spin`, unless recent spins have failed. `spin` returns whether a job came.
    pub(super) fn after_group(&mut self, spin: impl FnOnce() -> bool) {
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return;
        }
        self.skips = if spin() { 0 } else { (2 * self.skips).clamp(1, SKIPS_MAX) };
        self.skips_left = self.skips;
    }
}

#[cfg(test)]
mod tests {
    use super::Linger;

    #[test]
    fn spins_become_rare_while_they_fail_and_constant_once_they_succeed() {
        let mut linger = Linger::default();
        let mut spins_in = |groups: usize, does_job_come: bool| {
            let mut spins = 0;
            for _ in 0..groups {
                linger.after_group(|| {
                    spins += 1;
                    does_job_come
                });
            }
            spins
        };
        assert!(spins_in(1_000, false) < 25);
        assert!(spins_in(1_000, true) >= 1_000 - 64);
    }
}
