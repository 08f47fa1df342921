//! Decides whether a commit copies a stream into its frame, or refers to the file of the stream.
//!
//! Invariant: on a replica, that choice never changes whether a commit applies, because replicas may choose
//! differently. Beside replicas of version 0.1.2 there is no choice; see [`CountingRules`].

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

/// A commit copies this much of the long values that it moves. The others get files.
const MOVED_BYTES_MAX: u64 = 256 << 20;

impl<'g> Evaluation<'g> {
    /// The value for the put of a stream.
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
        let file = match stream.place() {
            Staged::Short(short) => return Ok(ItemValue::Borrowed(&short.bytes)),
            Staged::File(file) => file,
        };
        if file.length() <= SHORT_STREAM_BYTES_MAX && self.counting_rules != CountingRules::Standalone {
            // Another replica may hold this stream in memory, where it counts.
            plan.bytes += file.length();
        }
        let copied_bytes = plan.stream_bytes + file.length();
        let fits = copied_bytes <= 2 * self.state.options.copied_stream_bytes()
            && self.state.log.reserve.affords_copy(copied_bytes);
        if file.is_durable() || !fits || self.counting_rules == CountingRules::BesideOlderReplicas {
            return self.refer_to(Arc::clone(file));
        }
        plan.stream_bytes = copied_bytes;
        let value = file.value()?;
        Ok(ItemValue::Streamed(if file.length() <= SHORT_STREAM_BYTES_MAX {
            // A commit may have more short values than a process can have maps.
            PayloadBytes::Owned(Bytes::copy_from_slice(&value))
        } else {
            PayloadBytes::Mapped(value)
        }))
    }

    /// The value for a rename or a new deadline. A commit can move any number of long streams. The log does not
    /// record which of its values were streams, so this applies to all values of such a length.
    pub(super) fn moved_value(&mut self, plan: &mut Plan<'g>, value: ItemValue<'g>) -> Result<ItemValue<'g>> {
        if let ItemValue::External { length: length @ ..=SHORT_STREAM_BYTES_MAX, .. } = value
            && self.counting_rules != CountingRules::Standalone
        {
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
        if length <= SHORT_STREAM_BYTES_MAX || length > COPIED_STREAM_BYTES_MAX {
            return Ok(value);
        }
        if plan.stream_bytes + length <= MOVED_BYTES_MAX {
            plan.stream_bytes += length;
            return Ok(value);
        }
        let context = self.context.ok_or_else(|| self.state.lifecycle.closed_error())?;
        // The file needs no permit, because the commit has one. It must not wait for space either, because a
        // compaction needs the log writer, which this thread holds.
        let no_wait = StreamWait::default();
        let mut file = FileWriter::create(self.state, &context.next_segment, Permit::default(), no_wait)?;
        file.append(bytes)?;
        let mut file = file.finish()?;
        file.is_moved_value = !matches!(value, ItemValue::Streamed(_));
        self.refer_to(Arc::new(file))
    }

    /// Makes the file a segment of the store, if the commit is written.
    fn refer_to(&mut self, file: Arc<StreamFile>) -> Result<ItemValue<'g>> {
        file.make_durable()?;
        let value = ItemValue::External {
            segment: file.record.id,
            length: file.length(),
            checksum: file.record.payload_checksum,
        };
        self.streams.push(file);
        Ok(value)
    }
}

/// The error for a batch that reads a stream that it puts itself. Replicas of version 0.1.2 refuse such a batch, so all
/// others must too.
pub(super) fn own_stream_error() -> Error {
    Error::new(ErrorKind::InvalidInput, "a batch cannot look at the value of a stream that it puts itself")
}
