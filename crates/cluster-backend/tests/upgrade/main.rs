//! Clusters and clients of two versions. `cargo xtask upgrade` names their commands in `PENTAD_OLD` and `PENTAD_NEW`.

#[path = "../integration/writes/calls.rs"]
mod calls;
mod rolling;
