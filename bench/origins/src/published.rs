//! The two modules and their versions, as `build.rs` declares them.

include!(concat!(env!("OUT_DIR"), "/modules.rs"));
