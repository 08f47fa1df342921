//! `--alignment`, for the verbs that fill a new store.

use clap::Args;
use pentad_engine::Alignment;
use pentad_keyspace::Address;

use crate::error::{Failure, Result};
use crate::session::Session;

/// The alignment of the target.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct AlignmentArgs {
    /// Align the values of a new directory to 8 or 64 bytes [default: 64 from simd-r-drive or from a directory that has 64, otherwise 8]
    #[arg(long, value_name = "BYTES", value_parser = alignment)]
    alignment: Option<Alignment>,
}

impl AlignmentArgs {
    /// Gives `target` the chosen alignment, or else the alignment of the source.
    pub(crate) fn apply(self, target: Session<'_>, of_source: Option<Alignment>) -> Result<Session<'_>> {
        if self.alignment.is_some() && !matches!(target.address, Address::Directory(_)) {
            return Err(Failure::Usage("--alignment needs a directory as the target".to_owned()));
        }
        let alignment = self.alignment.or(of_source).unwrap_or_default();
        Ok(Session { options: target.options.alignment(alignment), ..target })
    }
}

fn alignment(text: &str) -> std::result::Result<Alignment, &'static str> {
    match text {
        "8" => Ok(Alignment::Compact),
        "64" => Ok(Alignment::CacheLine),
        _ => Err("the alignment is 8 or 64"),
    }
}
