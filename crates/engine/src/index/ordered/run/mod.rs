//! One sorted run: its layout, its construction and its search.

mod builder;
mod checkpoint;
mod key_source;
mod partial_key;
mod pointer;
mod seek;
mod sorted_run;
mod writer;

pub(crate) use builder::{RunBuilder, build};
pub(crate) use checkpoint::RunShape;
#[cfg(test)]
pub(crate) use key_source::Tuning;
pub(crate) use key_source::{Keys, Missing, SpaceKeys};
pub(crate) use partial_key::{Lens, Window, shared};
pub(crate) use pointer::{Cell, Mark};
pub(crate) use seek::{Certainty, Reading, partition};
pub(crate) use sorted_run::{BLOCK, Run};
pub(crate) use writer::{Assembly, Separator};
