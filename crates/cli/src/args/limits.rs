//! Limits on the resources of a node.

use clap::{Args, value_parser};
use pentad_engine::{Retention, SizeBound};
use pentad_server::ServerBuilder;

use super::bound::{size_bound, size_max};
use super::size;

/// Limits of `serve`.
#[derive(Args, Clone, Copy, Debug)]
#[command(next_help_heading = "Limits")]
pub(crate) struct LimitArgs {
    /// Maximum client connections; further ones are closed at once
    #[arg(long, value_name = "CONNECTIONS", default_value_t = 4_096, value_parser = value_parser!(u32).range(1..))]
    connections_max: u32,
    /// Maximum streams and requests per connection; further ones wait
    #[arg(long, value_name = "STREAMS", default_value_t = 1_024, value_parser = value_parser!(u32).range(1..))]
    streams_max: u32,
    /// Memory for the requests and replies of all ports; large calls wait
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 20, value_parser = size::within::<u64>(64 << 20..=(1 << 32) - 1))]
    call_bytes_max: u64,
    /// Maximum change streams; further ones are refused
    #[arg(long, value_name = "WATCHES", default_value_t = 1_024)]
    watches_max: u32,
    /// Maximum requests per second for each token; further ones are refused [default: no limit]
    #[arg(long, value_name = "CALLS", value_parser = value_parser!(u32).range(1..))]
    calls_per_token_max: Option<u32>,
    /// Bytes of the batch log to retain, or `all` until `prune`; the node records it [default: 64 MiB]
    #[arg(long, value_name = "BYTES", value_parser = retention)]
    pub(crate) retention: Option<Retention>,
    /// Maximum bytes of live entries, or `none`; the node records it [default: none]
    #[arg(long, value_name = "BYTES", value_parser = size_max)]
    size_max: Option<u64>,
    /// At --size-max, delete the entries that were written longest ago instead of refusing writes
    #[arg(long)]
    evict: bool,
}

fn retention(text: &str) -> Result<Retention, String> {
    match text {
        "all" => Ok(Retention::All),
        bytes => size::bytes_or("all", bytes).map(Retention::Bytes),
    }
}

impl LimitArgs {
    /// The size bound, if the arguments set or remove one.
    pub(crate) fn size_bound(self) -> crate::error::Result<Option<SizeBound>> {
        let bound = size_bound(self.size_max.unwrap_or(SizeBound::NONE.bytes()), self.evict)?;
        Ok(self.size_max.map(|_| bound))
    }

    /// A server with these limits.
    pub(crate) fn apply(self, builder: ServerBuilder) -> ServerBuilder {
        let size = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
        builder
            .connections_max(size(self.connections_max))
            .streams_max(self.streams_max)
            .call_bytes_max(self.call_bytes_max)
            .watches_max(size(self.watches_max))
            .calls_per_token_max(self.calls_per_token_max.unwrap_or(0))
    }
}
