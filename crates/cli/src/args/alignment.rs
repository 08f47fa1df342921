//! `--alignment`, for the verbs that fill a new store.

use clap::Args;
use pentad_engine::Alignment;

/// The alignment of the target.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct AlignmentArgs {
    /// Align the values of a new directory to 8 or 64 bytes [default: 64 from simd-r-drive or from a directory that has 64, otherwise 8]
    #[arg(long, value_name = "BYTES", value_parser = alignment)]
    pub(crate) alignment: Option<Alignment>,
}

fn alignment(text: &str) -> Result<Alignment, &'static str> {
    match text {
        "8" => Ok(Alignment::Compact),
        "64" => Ok(Alignment::CacheLine),
        _ => Err("the alignment is 8 or 64"),
    }
}
