//! `Plan`: the sizes, limits and kinds of faults of one simulated run.
//!
//! `Plan::of` draws them from a seed, and a scripted test then overrides the fields that matter to it. A run
//! has a phase in which faults strike while clients work. After that phase the cluster must recover.
//!
//! Each seed uses only some kinds of faults, so that these come often enough to meet each other. The limits
//! are small, so that a short run reaches them.

use pentad_engine::env::sim::Rng;

use super::executor::MS;
use super::faults::Fault;

#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    /// The number of first members of the cluster.
    pub(super) nodes: usize,
    /// The kinds from which the run picks each fault.
    pub(super) faults: Vec<Fault>,
    /// The duration of the phase with faults.
    pub(super) faults_ns: u64,
    /// How long a cluster without faults may take to work again.
    pub(super) recovery_ns: u64,
    /// The longest pause between two faults.
    pub(super) fault_pause_ns: u64,
    /// The average length of a pause between two calls of a client.
    pub(super) client_pause_ns: u64,
    /// The longest random delay of a message, without faults.
    pub(super) network_latency_ns: u64,
    /// The longest time for a write of the log or a job of the store, without faults.
    pub(super) disk_latency_ns: u64,
    /// The largest error in the speed of a clock. Leases stay safe while the speeds of two clocks differ by
    /// at most a quarter.
    pub(super) drift_per_mille: u64,
    /// The size of a segment file. A store also retains this many bytes of commits.
    pub(super) segment_bytes: u64,
    /// The bytes of commands between two snapshots.
    pub(super) snapshot_bytes: u64,
    /// How many entries stay in the Raft log although a snapshot covers them.
    pub(super) log_kept: u64,
    /// How many bytes those entries may take.
    pub(super) log_bytes_kept: u64,
    /// Whether a store refers to every value in the Raft log instead of copying it. A real node does so only
    /// for long values.
    pub(super) shares_every_value: bool,
    /// Whether each founder has the addresses of all founders in its `join` list. They then found the cluster
    /// by themselves. Otherwise the first machine bootstraps it.
    pub(super) founds_by_join: bool,
}

impl Plan {
    /// The plan of a random run. A third of the clusters find each other through `join`, while the faults strike.
    pub(super) fn random(seed: u64) -> Self {
        let plan = Self::of(seed);
        // A single node founds nothing from a `join` list with only its own address.
        Self { founds_by_join: seed % 3 == 2 && plan.nodes > 1, ..plan }
    }

    /// The plan of a cluster that the first machine founds before any fault.
    pub(super) fn of(seed: u64) -> Self {
        // The executor's generator starts from the seed itself. The inverted seed gives other numbers.
        let mut rng = Rng::new(!seed);

        // Keep between three kinds of faults and all of them.
        let mut faults = Fault::ALL.to_vec();
        rng.shuffle(&mut faults);
        faults.truncate(3 + rng.index(Fault::ALL.len() - 2));

        // Half of the clusters have three nodes.
        let nodes = [1, 2, 3, 3, 3, 3, 4, 5][rng.index(8)];
        let mut one_of = |choices: [u64; 3]| choices[rng.index(3)];
        Self {
            seed,
            nodes,
            faults,
            faults_ns: one_of([3_000, 6_000, 12_000]) * MS,
            recovery_ns: 30_000 * MS,
            fault_pause_ns: one_of([400, 1_000, 2_000]) * MS,
            client_pause_ns: one_of([200, 500, 1_000]) * MS,
            network_latency_ns: one_of([1, 5, 20]) * MS,
            disk_latency_ns: one_of([1, 8, 30]) * MS,
            drift_per_mille: one_of([0, 0, 100]),
            segment_bytes: one_of([4 << 10, 16 << 10, 64 << 10]),
            snapshot_bytes: one_of([1 << 10, 4 << 10, 1 << 20]),
            log_kept: one_of([0, 3, 30]),
            log_bytes_kept: 1 << 30,
            shares_every_value: one_of([0, 0, 1]) == 1,
            founds_by_join: false,
        }
    }
}
