//! F03, F04 and F34: acknowledged bytes that change on disk. The store detects them, never returns them, and
//! repairs what it can.

mod f03_bit_flips;
mod f03_cancelled;
mod f03_namespaces;
mod f03_repair;
mod f03_salvage;
mod f03_scrub;
mod f04_checkpoints;
mod f04_copies;
mod f04_deltas;
mod f04_first_use;
#[cfg(target_os = "linux")]
mod f34_late_damage;
