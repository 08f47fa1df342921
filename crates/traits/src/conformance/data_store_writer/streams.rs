//! The rules of the `AsyncDataStoreWriter` suite about `write_stream` and `write_stream_with_key_hash`.
//!
//! These methods drain their reader during the call, and the returned future only commits. The write is atomic, and
//! a slow reader delays no other writer. The file begins with a reader that the rules can watch, delay and fail.

use std::cell::Cell;
use std::io::{Error, ErrorKind, Read, Result as IoResult};
use std::sync::LazyLock;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::conformance::DataStoreFactory;
use crate::conformance::check::{Check, Unmet, ensure, equal, refused, works};
use crate::conformance::data_store_reader::{SHORT, counts, reads, reads_hash, wait_past_short};
use crate::{AsyncDataStoreReader, AsyncDataStoreWriter};

/// A payload whose pattern repeats only after 256 × 251 bytes, so that it shows lost, repeated or swapped
/// pieces.
fn patterned_payload(length: usize) -> Vec<u8> {
    static PERIOD: LazyLock<Vec<u8>> =
        LazyLock::new(|| (0..=u8::MAX).flat_map(|row| (0..251).map(move |column| row ^ column)).collect());
    let mut payload = PERIOD.repeat(length.div_ceil(PERIOD.len()));
    payload.truncate(length);
    payload
}

/// A reader that yields `payload` in pieces of at most `piece_bytes`.
struct PieceReader<'a, H> {
    payload: &'a [u8],
    /// The number of bytes that were read.
    position: usize,
    piece_bytes: usize,
    /// The length of the largest buffer that `read` was given.
    buffer_bytes_max: usize,
    /// A hook that gets the position before each read. If it fails, the read fails.
    before_read: H,
}

impl<'a, H: FnMut(usize) -> IoResult<()>> PieceReader<'a, H> {
    fn new(payload: &'a [u8], piece_bytes: usize, before_read: H) -> Self {
        Self { payload, position: 0, piece_bytes, buffer_bytes_max: 0, before_read }
    }
}

impl<H: FnMut(usize) -> IoResult<()>> Read for PieceReader<'_, H> {
    fn read(&mut self, buffer: &mut [u8]) -> IoResult<usize> {
        (self.before_read)(self.position)?;
        self.buffer_bytes_max = self.buffer_bytes_max.max(buffer.len());
        // No read crosses the end of a piece, so the hook sees the start of each piece whatever the buffer's
        // size.
        let left_in_piece = self.piece_bytes - self.position % self.piece_bytes;
        let unread = &self.payload[self.position..];
        let length = buffer.len().min(left_in_piece).min(unread.len());
        buffer[..length].copy_from_slice(&unread[..length]);
        self.position += length;
        Ok(length)
    }
}

/// A reader that fails after the middle of `payload`.
fn failing_reader(payload: &[u8]) -> PieceReader<'_, impl FnMut(usize) -> IoResult<()>> {
    let middle = payload.len() / 2;
    PieceReader::new(payload, 10_000, move |position| {
        if position > middle { Err(Error::new(ErrorKind::BrokenPipe, "the sender hung up")) } else { Ok(()) }
    })
}

pub(super) async fn a_stream_is_read_as_it_was_given<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    // Lengths around the 64 KiB that a store reads at a time, and around 1 MiB, above which Pentad splits a
    // value into chunks with their own checksums.
    let lengths = [1, 65_535, 65_536, 65_537, (1 << 20) - 1, 1 << 20, (3 << 20) + 17];
    for length in lengths {
        let payload = patterned_payload(length);
        // The pieces line up with neither of these sizes.
        let mut reader = PieceReader::new(&payload, 7_777, |_| Ok(()));
        let key = length.to_string();
        works(
            format_args!("write_stream of {length} bytes"),
            store.write_stream(key.as_bytes(), &mut reader).await,
        )?;
    }

    let hashed_payload = patterned_payload(100_000);
    let result = store.write_stream_with_key_hash(5, &mut &hashed_payload[..]).await;
    works("write_stream_with_key_hash", result)?;

    let store = factory.reopen(store).await;
    for length in lengths {
        reads(&store, length.to_string().as_bytes(), Some(&patterned_payload(length))).await?;
    }
    reads_hash(&store, 5, Some(&hashed_payload)).await?;
    counts(&store, lengths.len() + 1).await
}

pub(super) async fn at_most_64_kib_are_asked_for_at_a_time<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let payload = patterned_payload(1 << 20);
    let mut reader = PieceReader::new(&payload, usize::MAX, |_| Ok(()));
    works("write_stream", store.write_stream(b"k", &mut reader).await)?;
    ensure(
        reader.buffer_bytes_max <= 64 << 10,
        format_args!("the reader was asked for {} bytes at a time", reader.buffer_bytes_max),
    )
}

pub(super) async fn the_reader_is_drained_when_the_method_is_called<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let store = factory.create().await;
    let payload = patterned_payload(100_000);

    // The first stream notes which thread reads it. Its future is never polled.
    let caller = thread::current().id();
    let mut was_read_elsewhere = false;
    {
        let mut watched = PieceReader::new(&payload, usize::MAX, |_| {
            was_read_elsewhere |= thread::current().id() != caller;
            Ok(())
        });
        drop(store.write_stream(b"other", &mut watched));
    }

    // The second stream is committed. A slice shrinks as it is read, so its length is the number of unread
    // bytes.
    let mut reader = &payload[..];
    works("write_stream", store.write_stream(b"k", &mut reader).await)?;
    ensure(!was_read_elsewhere, "the reader was read on another thread than the caller's")?;
    equal("what is left in the reader", reader.len(), 0)?;

    // The third stream must be drained although its future is never polled.
    let mut reader = &payload[..];
    drop(store.write_stream(b"not polled", &mut reader));
    equal("what is left in a reader whose future was not polled", reader.len(), 0)?;
    reads(&store, b"k", Some(&payload)).await
}

pub(super) async fn dropping_the_future_leaves_nothing_visible<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("write", store.write(b"k", b"old").await)?;
    let payload = patterned_payload(200_000);
    drop(store.write_stream(b"k", &mut &payload[..]));
    drop(store.write_stream(b"new", &mut &payload[..]));
    drop(store.write_stream_with_key_hash(1, &mut &payload[..]));

    reads(&store, b"k", Some(b"old")).await?;
    counts(&store, 1).await?;
    let store = factory.reopen(store).await;
    reads(&store, b"k", Some(b"old")).await?;
    counts(&store, 1).await
}

/// In the middle of the stream, its reader waits until another thread has written to the store.
pub(super) async fn other_writers_are_not_held_up_by_a_slow_reader<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let store = factory.create().await;
    let payload = patterned_payload(300_000);
    let (start_write, write_may_start) = mpsc::channel();
    let (report_write, write_is_done) = mpsc::channel();
    let was_held_up = Cell::new(false);
    let mut reader = PieceReader::new(&payload, 50_000, |position| {
        // The middle of the payload is the start of its fourth piece.
        if position == 150_000 {
            start_write.send(()).map_err(Error::other)?;
            was_held_up.set(write_is_done.recv_timeout(TIMEOUT).is_err());
        }
        Ok(())
    });

    let (writer_outcome, stream_commit) = thread::scope(|scope| {
        let store = &store;
        let writer = scope.spawn(move || {
            // This times out if the reader is not drained during the call.
            write_may_start
                .recv_timeout(TIMEOUT)
                .map_err(|_| Unmet::broken("write_stream did not drain the reader"))?;
            let result = factory.block_on(store.write(b"other", b"v"));
            // If the write took too long, the reader has stopped waiting, and has noted the delay.
            let _sent = report_write.send(());
            works("write during a stream", result)
        });
        // The call drains the reader on this thread. Its future is awaited after the writer has ended.
        let stream_commit = store.write_stream(b"k", &mut reader);
        (writer.join(), stream_commit)
    });

    let write_result = writer_outcome.map_err(|_| Unmet::broken("the writing thread panicked"))?;
    write_result?;
    works("write_stream", stream_commit.await)?;
    ensure(
        !was_held_up.get(),
        format_args!("a write was held up for {TIMEOUT:?} by the reader of a stream"),
    )?;
    reads(&store, b"other", Some(b"v")).await?;
    reads(&store, b"k", Some(&payload)).await
}

pub(super) async fn an_error_of_the_reader_is_answered_and_leaves_nothing<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let store = factory.create().await;
    works("write", store.write(b"k", b"old").await)?;
    for length in [1_000, 200_000, 2 << 20] {
        let payload = patterned_payload(length);
        // Fail a stream over an existing key, to a new key, and to a hash.
        let mut errors = Vec::new();
        for key in [&b"k"[..], b"new"] {
            let result = store.write_stream(key, &mut failing_reader(&payload)).await;
            errors.push(refused("a failing reader", result)?);
        }
        let result = store.write_stream_with_key_hash(1, &mut failing_reader(&payload)).await;
        errors.push(refused("a failing reader", result)?);

        for error in errors {
            equal("the kind of error", error.kind(), ErrorKind::BrokenPipe)?;
            let text = error.to_string();
            ensure(text.contains("the sender hung up"), format_args!("the reader's error reads {text:?}"))?;
        }
        reads(&store, b"k", Some(b"old")).await?;
        counts(&store, 1).await?;
    }
    Ok(())
}

pub(super) async fn later_writes_do_not_trip_over_a_failed_stream<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let payload = patterned_payload(200_000);
    for round in 0..3_u8 {
        refused("a failing reader", store.write_stream(b"k", &mut failing_reader(&payload)).await)?;
        works("write after it", store.write(&[round], b"v").await)?;
        works("write_stream after it", store.write_stream(&[b's', round], &mut &payload[..]).await)?;
    }

    let store = factory.reopen(store).await;
    for round in 0..3_u8 {
        reads(&store, &[round], Some(b"v")).await?;
        reads(&store, &[b's', round], Some(&payload)).await?;
    }
    reads(&store, b"k", None).await?;
    // Each of the three rounds has added two keys.
    counts(&store, 6).await
}

pub(super) async fn an_interrupted_reader_is_asked_again<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let payload = patterned_payload(100_000);
    let mut calls = 0;
    let mut reader = PieceReader::new(&payload, 9_000, |_| {
        calls += 1;
        // Every second read is interrupted, beginning with the first.
        if calls % 2 == 1 { Err(ErrorKind::Interrupted.into()) } else { Ok(()) }
    });
    works("write_stream with an interrupted reader", store.write_stream(b"k", &mut reader).await)?;
    reads(&store, b"k", Some(&payload)).await
}

pub(super) async fn an_empty_stream_is_invalid<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("write", store.write(b"k", b"old").await)?;
    let error = refused("a stream of no bytes", store.write_stream(b"k", &mut std::io::empty()).await)?;
    equal("the kind of error", error.kind(), ErrorKind::InvalidInput)?;
    let result = store.write_stream_with_key_hash(1, &mut std::io::empty()).await;
    equal("the kind of error", refused("a stream of no bytes", result)?.kind(), ErrorKind::InvalidInput)?;
    reads(&store, b"k", Some(b"old")).await?;
    counts(&store, 1).await
}

pub(super) async fn a_stream_replaces_what_is_there_and_clears_the_deadline<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let store = factory.create().await;
    // `SHORT` is a time to live that passes during the check.
    factory.put_expiring(&store, b"k", b"old", SHORT).await;
    let payload = patterned_payload(70_000);
    works("write_stream", store.write_stream(b"k", &mut &payload[..]).await)?;
    wait_past_short(factory).await;
    reads(&store, b"k", Some(&payload)).await?;

    // A plain write replaces the stream in turn.
    works("write", store.write(b"k", b"new").await)?;
    reads(&store, b"k", Some(b"new")).await?;
    counts(&store, 1).await?;
    equal("is_empty", works("is_empty", store.is_empty().await)?, false)
}
