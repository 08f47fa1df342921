//! The arguments for the size bound, of `bound` and `serve`.

use clap::Args;
use pentad_engine::SizeBound;

use crate::error::{Failure, Result};

pub(super) const BOUND_AFTER_HELP: &str = "\
The size counts the keys, values and headers of the live entries in all namespaces. At the bound, writes that add data
fail, and deletes work. The store records the bound, so every later writer keeps it. A missing store is created.
  pentad --store cache.pentad bound 1GB --evict
Without BYTES, the command shows the size and the bound, and changes nothing.

For a change, stop a running writer first. A server or a node takes the bound with `pentad serve --size-max`.

With --json, one object: {\"size_bytes\", \"size_max\" (null without a bound), \"evict\"}.";

/// Arguments of `bound`.
#[derive(Args, Debug)]
pub(crate) struct BoundArgs {
    /// The most bytes of live entries, such as 1GB or 64MiB, or `none` [default: show the bound]
    #[arg(value_name = "BYTES", value_parser = size_max)]
    size_max: Option<u64>,
    /// At the bound, delete the entries that were written longest ago
    #[arg(long, requires = "size_max")]
    evict: bool,
}

impl BoundArgs {
    /// The bound to record, if one was given.
    pub(crate) fn bound(&self) -> Result<Option<SizeBound>> {
        self.size_max.map(|bytes| size_bound(bytes, self.evict)).transpose()
    }
}

pub(super) fn size_max(text: &str) -> std::result::Result<u64, String> {
    match text {
        "none" => Ok(SizeBound::NONE.bytes()),
        bytes => super::size::bytes_or("none", bytes),
    }
}

pub(super) fn size_bound(size_max: u64, evict: bool) -> Result<SizeBound> {
    if !evict {
        return Ok(SizeBound::refusing(size_max));
    }
    if size_max == SizeBound::NONE.bytes() {
        return Err(Failure::Usage("--evict needs a size bound in bytes".to_owned()));
    }
    Ok(SizeBound::evicting(size_max))
}
