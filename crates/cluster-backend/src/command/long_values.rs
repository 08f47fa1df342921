//! Finds the values that are long enough to stay in the Raft log.

use pentad_protocol::wire::{self, command, operation};

/// A put has about 400 bytes of framing in the log and the store together. Beside a shorter value, these would
/// soon be enough garbage for a compaction, which copies the value after all.
const LONG_BYTES: usize = 8 << 10;

/// The operation, if it puts a long value.
pub(crate) fn long_put(operation: &wire::Operation) -> Option<&wire::Put> {
    let least = LONG_BYTES;
    #[cfg(test)]
    let least = if crate::simulation::shares_every_value() { 1 } else { least };
    match &operation.kind {
        Some(operation::Kind::Put(put)) if put.value.len() >= least => Some(put),
        _ => None,
    }
}

pub(crate) fn long_puts(command: &wire::Command) -> impl Iterator<Item = &wire::Put> {
    let operations = match &command.kind {
        Some(
            command::Kind::Write(write)
            | command::Kind::LargeWrite(write)
            | command::Kind::ExtendedWrite(write)
            | command::Kind::MergingWrite(write)
            | command::Kind::Level5Write(write),
        ) => &write.operations[..],
        _ => &[],
    };
    operations.iter().filter_map(long_put)
}
