//! A build without the feature `scripts` refuses every script, and names the remedy.

use super::cache::Script;
use crate::databases::Attempt;
use crate::invocation::Invocation;
use crate::refusal::{Outcome, wrong};

#[derive(Default)]
pub(crate) struct Interpreter {}

impl Interpreter {
    pub(super) async fn run(&self, _: Script, _: Option<(Invocation, usize)>, _: &mut Attempt) -> Outcome {
        wrong(
            "this node runs no scripts; build it with the Cargo feature `scripts`, as in \
             `cargo install --locked --path crates/cli`",
        )
    }
}
