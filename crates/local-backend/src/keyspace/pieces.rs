//! Reads a value of the engine piece by piece.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use pentad_engine as engine;
use pentad_keyspace::{Bytes, Items, Result, ValueReader, ValueSource, async_trait};

use super::DirectoryView;
use crate::errors::{keyspace_error, of_stream};

/// The length of the pieces of a value.
const PIECE_BYTES: u64 = 1 << 20;
/// A caller who seeks often wants only a few bytes.
const PIECE_BYTES_AFTER_SEEK: u64 = 64 << 10;

/// The pieces of a value from the byte `start` on. After a seek they begin short, and grow fourfold each time.
pub(super) fn read_from(mut reader: engine::ValueReader, start: u64) -> Result<Items<Bytes>> {
    reader.seek(SeekFrom::Start(start))?;
    let first_bytes = if start == 0 { PIECE_BYTES } else { PIECE_BYTES_AFTER_SEEK };
    let pieces = stream::try_unfold((reader, first_bytes), async |(mut reader, bytes)| {
        let remaining = reader.length().saturating_sub(reader.stream_position()?);
        if remaining == 0 {
            return Ok(None);
        }
        // `read_to_end` would make many short reads, and a served store verifies a value anew in each.
        let mut piece = vec![0; usize::try_from(remaining.min(bytes)).expect("a piece is short")];
        reader.read_exact(&mut piece).map_err(of_stream)?;
        let next_bytes = PIECE_BYTES.min(4 * bytes);
        Ok(Some((piece.into(), (reader, next_bytes))))
    });
    Ok(pieces.boxed())
}

struct MappedValue(engine::ValueReader);

#[async_trait]
impl ValueSource for MappedValue {
    async fn length(self: Arc<Self>) -> Result<u64> {
        Ok(self.0.length())
    }

    async fn pieces_from(self: Arc<Self>, start: u64) -> Result<Items<Bytes>> {
        read_from(self.0.clone(), start)
    }
}

impl DirectoryView {
    /// For `pentad-any`: a reader that holds only its value. So a stalled download does not delay compaction.
    #[doc(hidden)]
    pub fn reader(&self, key: &[u8]) -> Result<Option<ValueReader>> {
        let Some(reader) = self.0.reader(key).map_err(keyspace_error)? else { return Ok(None) };
        Ok(Some(ValueReader::with_source(read_from(reader.clone(), 0)?, MappedValue(reader))))
    }
}
