//! Crash tests of the engine, most of them on a simulated disk. The numbers in their names are the cases that
//! `cargo xtask faults` lists.

mod corruption;
mod determinism;
mod dictionaries;
mod disk_faults;
mod f01_full_segments;
mod f01_next_file;
mod f01_power_cut;
mod f02_torn_tail;
mod f05_foreign;
mod f06_locks;
mod f11_maintenance;
mod f12_close;
mod f12_held_values;
mod f12_readers;
mod f13_batches;
mod f13_special_commits;
mod f14_limits;
mod f15_collisions;
mod f17_clocks;
mod f19_transactions;
mod f20_linked;
mod f20_record_log;
mod f25_backup;
mod f27_directory;
pub(crate) mod seeds;
