//! The jobs of the commit queue, and the limits that a batch must meet before it is queued.
//!
//! A caller checks its batch with [`check_limits`], and queues it as a [`Job`]. One of the waiting callers
//! becomes the group leader. It executes the waiting jobs as one group, and gives each a [`JobResult`].

use super::batch::{Batch, Contents, Outcome, SystemValue};
use super::receipt::REQUEST_ID_BYTES_MAX;
use crate::error::{Error, ErrorKind, Result};
use crate::format::limits::BATCH_BYTES_MAX;
use crate::log::writer::WritePurpose;
use crate::numbers::Sequence;
use crate::options::Options;

/// The estimated memory of a waiting commit, without its operations and conditions.
const COMMIT_BYTES: u64 = 256;
/// The estimated memory of an operation or a condition, without its key and value.
const PART_BYTES: u64 = 64;
/// The estimated memory of a waiting job that has no batch.
const OTHER_JOB_BYTES: u64 = 64;

/// A request to the group leader.
#[derive(Debug)]
pub(crate) enum Job {
    Commit(Box<Batch>),
    /// Sync all earlier commits to the disk.
    Sync,
    /// Drop the commits before this sequence from the batch log, which moves the retention watermark up to
    /// it.
    Prune(Sequence),
}

pub(crate) type JobResult = Result<Outcome>;

impl Job {
    pub(crate) fn batch(&self) -> Option<&Batch> {
        if let Self::Commit(batch) = self { Some(batch) } else { None }
    }

    /// The purpose of the job, which decides how much of the disk reserve it may use.
    pub(crate) fn purpose(&self) -> WritePurpose {
        match self {
            Self::Commit(batch) if only_deletes(batch) => WritePurpose::Delete,
            Self::Commit(_) => WritePurpose::Ordinary,
            Self::Sync | Self::Prune(_) => WritePurpose::Maintenance,
        }
    }

    /// An estimate of the memory that the waiting job holds. The queue limits the sum of these bytes.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Self::Commit(batch) => {
                let Contents { conditions, summary, .. } = &batch.contents;
                let parts = (batch.contents.entries() + conditions.len()) as u64;
                COMMIT_BYTES + PART_BYTES * parts + summary.bytes + summary.condition_bytes
            }
            Self::Sync | Self::Prune(_) => OTHER_JOB_BYTES,
        }
    }
}

/// Whether a batch deletes keys or system entries, and puts no key.
fn only_deletes(batch: &Batch) -> bool {
    let Contents { summary, system, .. } = &batch.contents;
    let deletes_system = || system.iter().any(|operation| matches!(operation.value, SystemValue::Delete));
    // `len` leaves out the system entries, so this also holds for a batch that has nothing else.
    let all_operations_delete = summary.deletes == batch.len();
    all_operations_delete && (summary.deletes > 0 || deletes_system())
}

/// Refuses a batch that exceeds the limits, before it is queued.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn check_limits(batch: &Batch, options: &Options) -> Result<()> {
    let summary = &batch.contents.summary;
    if summary.is_reserved {
        let text = "system entries whose keys begin with `pentad/` are the store's own; nothing was written";
        return Err(Error::new(ErrorKind::InvalidInput, text));
    }
    if let Some(id) = batch.request().filter(|id| id.len() > REQUEST_ID_BYTES_MAX) {
        return limit_error("the request id's length in bytes", id.len() as u64, REQUEST_ID_BYTES_MAX as u64);
    }
    let operations = batch.contents.entries();
    if operations > batch.operations_max(options) {
        let limit = batch.operations_max(options) as u64;
        return limit_error("the number of operations in the batch", operations as u64, limit);
    }
    check_lengths(summary.longest_key, summary.longest_value, options)?;
    // A batch of one operation is exempt, so that a value of the greatest length fits with any key.
    if operations > 1 && summary.bytes > BATCH_BYTES_MAX {
        return limit_error("the batch's length in bytes", summary.bytes, BATCH_BYTES_MAX);
    }
    Ok(())
}

/// Refuses a key or a value that is longer than the store takes.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn check_lengths(key_bytes: usize, value_bytes: u64, options: &Options) -> Result<()> {
    if key_bytes > options.key_bytes_max {
        return limit_error("the key's length in bytes", key_bytes as u64, options.key_bytes_max as u64);
    }
    if value_bytes > options.value_bytes_max {
        return limit_error("the value's length in bytes", value_bytes, options.value_bytes_max);
    }
    Ok(())
}

#[cfg_attr(optimized, inline(always))]
fn limit_error(what: &str, actual: u64, limit: u64) -> Result<()> {
    let text = format!("{what} is {actual}, and the limit is {limit}; nothing was written");
    Err(Error::new(ErrorKind::InvalidInput, text))
}

#[cfg(test)]
mod tests {
    use super::Job;
    use crate::write::batch::{Batch, Expect};

    #[test]
    fn the_expected_value_of_a_condition_counts_in_the_queue() {
        let mut batch = Batch::new();
        batch.when("key", Expect::Absent);
        let small = Job::Commit(Box::new(batch.clone())).bytes();

        // A second condition with a value of 100,000 bytes makes the job at least that much larger.
        batch.when("key", Expect::Value(vec![7; 100_000].into()));
        let large = Job::Commit(Box::new(batch)).bytes();
        assert!(large >= small + 100_000, "{small} and {large} bytes");
    }
}
