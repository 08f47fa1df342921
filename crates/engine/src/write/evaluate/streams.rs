//! Decides whether a commit copies a stream into its frame, or refers to the file of the stream.
//!
//! A short stream usually waits in memory, and any other stream in a temporary file. If the commit refers to
//! that file, the file becomes a segment of the store. The evaluation calls [`Evaluation::stream_value`] for
//! the put of a stream. It calls [`Evaluation::moved_value`] for a stored value that a rename or a new
//! deadline writes again.
//!
//! Both methods also keep two counts of the plan. `plan.bytes` gets the length of every value in the frame,
//! when its item is added. `plan.stream_bytes` is the part that is copied from streams. The limit on the
//! length of a batch applies to the difference, so these values are exempt from it.
//!
//! A stream is short up to 1 MiB (`SHORT_STREAM_BYTES_MAX`), and may be copied up to 32 MiB
//! (`COPIED_STREAM_BYTES_MAX`). The options of a store can lower both lengths. The counting uses the
//! constants, so that it is the same on all replicas.
//!
//! Invariant: on a replica, the choice between a copy and a file never changes whether a commit applies,
//! because replicas may choose differently. Beside replicas of version 0.1.2 there is no choice: a file is
//! always kept, and a moved value never gets a new file.

use std::sync::Arc;

use bytes::Bytes;

use super::{Evaluation, Plan};
use crate::error::{Error, ErrorKind, Result};
use crate::log::frame_entry::PayloadBytes;
use crate::log::leadership::Permit;
use crate::options::{COPIED_STREAM_BYTES_MAX, SHORT_STREAM_BYTES_MAX};
use crate::state::size::space_wait::StreamWait;
use crate::write::batch::CountingRules;
use crate::write::item::ItemValue;
use crate::write::stream::{FileWriter, Staged, StagedStream, StreamFile};

/// A commit copies at most this many bytes of the long values that it moves. Each further value gets a file.
const MOVED_BYTES_MAX: u64 = 256 << 20;

impl<'g> Evaluation<'g> {
    /// The value for the put of a stream: its bytes, or a reference to its file.
    pub(super) fn stream_value(
        &mut self,
        plan: &mut Plan<'g>,
        stream: &'g StagedStream,
    ) -> Result<ItemValue<'g>> {
        if !stream.belongs_to(self.state) {
            let text =
                "a staged stream can be put only into the store that it was written to, until that is closed";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let is_exempt = self.counting_rules == CountingRules::ReplicaOfStreams;
        let file = match stream.place() {
            Staged::Short(short) => {
                if is_exempt {
                    plan.stream_bytes += short.bytes.len() as u64;
                }
                return Ok(ItemValue::Borrowed(&short.bytes));
            }
            Staged::File(file) => file,
            Staged::Spooled(_) => unreachable!("a spooled stream belongs to no store"),
        };
        let is_short = file.length() <= SHORT_STREAM_BYTES_MAX;
        if is_short && self.is_replica() && !is_exempt {
            // Another replica may hold this stream in memory, where it counts towards the limit of the batch.
            // A copy below adds its length to both counts, so the stream counts once in either case.
            plan.bytes += file.length();
        }

        // A commit copies at most twice the length of the longest stream that may be copied.
        let copied_bytes = plan.stream_bytes + file.length();
        let copy_fits = copied_bytes <= 2 * self.state.options.copied_stream_bytes()
            && self.state.log.reserve.affords_copy(copied_bytes);
        // A durable file was synced in order to become a segment.
        let must_keep_file = file.is_durable() || self.counting_rules == CountingRules::BesideOlderReplicas;
        if must_keep_file || !copy_fits {
            return self.refer_to(Arc::clone(file));
        }
        plan.stream_bytes = copied_bytes;
        let value = file.value()?;
        let bytes = if is_short {
            // A commit may have more short values than a process can have maps.
            PayloadBytes::Owned(Bytes::copy_from_slice(&value))
        } else {
            PayloadBytes::Mapped(value)
        };
        Ok(ItemValue::Streamed(bytes))
    }

    /// Whether other replicas evaluate the batch too, and must come to the same decision about its limits.
    fn is_replica(&self) -> bool {
        self.counting_rules != CountingRules::Standalone
    }

    /// Prepares a value that a rename or a new deadline writes again.
    ///
    /// A commit can move any number of long streams, so they must not count towards the limit of the batch.
    /// The log does not record which of its values were streams. So the exemption covers every value that has
    /// the length of a long, copied stream.
    pub(super) fn moved_value(&mut self, plan: &mut Plan<'g>, value: ItemValue<'g>) -> Result<ItemValue<'g>> {
        if let ItemValue::External { length, .. } = value
            && length <= SHORT_STREAM_BYTES_MAX
            && self.is_replica()
        {
            // Another replica may hold this value in its log, where it counts towards the limit of the batch.
            plan.bytes += length;
        }
        if self.counting_rules == CountingRules::BesideOlderReplicas {
            return Ok(value);
        }
        let bytes: &[u8] = match &value {
            ItemValue::Borrowed(bytes) => bytes,
            ItemValue::Owned(bytes) | ItemValue::Streamed(bytes) => bytes,
            ItemValue::Shared(shared) => &shared.bytes,
            ItemValue::Tombstone | ItemValue::Compressed(_) | ItemValue::External { .. } => return Ok(value),
        };
        let length = bytes.len() as u64;
        let may_be_copied_stream = length > SHORT_STREAM_BYTES_MAX && length <= COPIED_STREAM_BYTES_MAX;
        if !may_be_copied_stream {
            return Ok(value);
        }
        if plan.stream_bytes + length <= MOVED_BYTES_MAX {
            plan.stream_bytes += length;
            return Ok(value);
        }
        let mut file = self.write_to_file(bytes)?;
        // Later operations may read a moved value, but not a stream that the group itself has put.
        file.is_moved_value = !matches!(value, ItemValue::Streamed(_));
        self.refer_to(Arc::new(file))
    }

    /// Writes a value into a new stream file.
    fn write_to_file(&self, bytes: &[u8]) -> Result<StreamFile> {
        let context = self.context.ok_or_else(|| self.state.lifecycle.closed_error())?;
        // The file needs no permit to change the store, because the commit has one. The write must not wait
        // for space either, because a compaction needs the log writer, which this thread holds.
        let no_wait = StreamWait::default();
        let mut writer = FileWriter::create(self.state, &context.next_segment, Permit::default(), no_wait)?;
        writer.append(bytes)?;
        writer.finish()
    }

    /// Syncs the file, and returns a value that refers to it. The group leader makes the file a segment of
    /// the store if it writes the commit.
    fn refer_to(&mut self, file: Arc<StreamFile>) -> Result<ItemValue<'g>> {
        file.make_durable()?;
        let value = ItemValue::External {
            segment: file.description.id,
            length: file.length(),
            checksum: file.description.payload_checksum,
        };
        self.streams.push(file);
        Ok(value)
    }
}

/// The error for a batch that reads a stream that it puts itself. Replicas of version 0.1.2 refuse such a
/// batch, so all others must too.
pub(super) fn own_stream_error() -> Error {
    Error::new(ErrorKind::InvalidInput, "a batch cannot look at the value of a stream that it puts itself")
}
