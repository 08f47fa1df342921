//! The bytes of a frame depend neither on the path that encodes an entry, nor on what the buffers have held.

use super::{Buffers, FrameWriter};
use crate::format::entry::KeyRevision;
use crate::format::frame::{FrameHeader, FrameKind};
use crate::log::frame_entry::FrameEntry;
use crate::numbers::{FrameNumber, Sequence, Timestamp};

fn stale_buffers() -> Buffers {
    let mut buffers = Buffers::default();
    for buffer in [&mut buffers.bytes, &mut buffers.hash_buffer] {
        buffer.append(&[0xff; 1024]);
        buffer.clear();
    }
    buffers
}

/// A frame that has `entry` twice, so that the second one begins at another offset.
fn frame_with(entry: &FrameEntry<'_>, buffers: Buffers, alignment: u64, is_general: bool) -> Vec<u8> {
    let mut frames = FrameWriter::with_buffers(buffers, [1; 16], alignment, 128);
    let mut frame = frames.open(FrameHeader {
        kind: FrameKind::Commit,
        entries: 0,
        number: FrameNumber(2),
        sequence: Sequence(2),
        time: Timestamp(3),
        durable_watermark: FrameNumber(1),
        body_length: 0,
        epoch: 1,
        records_revisions: true,
    });
    for _ in 0..2 {
        let position = if is_general {
            frame.header.entries += 1;
            frames.any_entry(entry, &mut frame.hasher)
        } else {
            frames.append(&mut frame, entry)
        };
        assert_eq!(position.end, frames.position());
    }
    frames.close(&mut frame);
    frames.pieces().flatten().copied().collect()
}

#[test]
fn no_stale_byte_of_a_reused_buffer_reaches_a_frame() {
    let bytes = [7; 80];
    let lengths = (0..80).flat_map(|key| (0..18).map(move |value| (key, value)));
    for (key_length, value_length) in lengths {
        let first = FrameEntry::plain(&bytes[..key_length], &bytes[..value_length]);
        let revision = Some(KeyRevision::first(Sequence(1)).next());
        let later = FrameEntry { revision, deadline: Some(Timestamp(9)), ..first };
        for (entry, alignment) in [(first, 8), (first, 64), (later, 8), (later, 64)] {
            let expected = frame_with(&entry, Buffers::default(), alignment, true);
            for is_general in [false, true] {
                let frame = frame_with(&entry, stale_buffers(), alignment, is_general);
                assert_eq!(frame, expected, "{entry:?}, alignment {alignment}, general: {is_general}");
            }
        }
    }
}
