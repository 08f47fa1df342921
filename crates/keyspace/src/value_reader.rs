//! `ValueReader`: reads and seeks in a value of any length, in bounded memory.
//!
//! The value arrives as a stream of *pieces*. The reader keeps the last piece, and serves reads from it until
//! the piece is used up. A seek only sets the position. If the next read finds that position outside of the
//! piece, it asks a [`ValueSource`] for a new stream that begins there.
//!
//! The `poll_` methods do the work without blocking. [`Read`] and [`Seek`] block on them.
//!
//! Invariant: all bytes come from one version of the value, also after a seek.

use std::future::poll_fn;
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use pentad_core::limits::clip_key;

use crate::blocking::wait;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::view::{Items, Lookup, View};

/// The [pieces](View::pieces) of a value as a reader that blocks. After a failed read, every read fails.
///
/// It can [seek](Seek), and then fetches only the pieces from that position on. As in a file, a position
/// after the end is allowed, and a read there returns no bytes.
pub struct ValueReader {
    /// The offset in the value of the next byte to read.
    position: u64,
    /// The piece that arrived last.
    piece: Bytes,
    /// The offset of `piece` in the value.
    piece_start: u64,
    /// The pieces after `piece`, or the error of a failed read.
    later_pieces: Result<Items<Bytes>>,
    /// Supplies the pieces after a seek. `None` if the reader cannot seek.
    source: Option<Arc<dyn ValueSource>>,
    length: Length,
}

/// One version of a value. A reader gets its pieces from here after a seek.
#[async_trait]
pub trait ValueSource: Send + Sync {
    /// The length of the value.
    async fn length(self: Arc<Self>) -> Result<u64>;

    /// The pieces from the byte `start` on, as in [`View::pieces_from`].
    async fn pieces_from(self: Arc<Self>, start: u64) -> Result<Items<Bytes>>;
}

/// The source of [`ValueReader::open`]: the value of a key in a view. The key existed when the reader was
/// opened, so an absent key means that the value is no longer retained.
struct EntryInView {
    view: Arc<dyn View>,
    key: Bytes,
}

/// The length of the value. Only a seek from the end needs it, and it may cost a request.
enum Length {
    Unknown,
    Requested(BoxFuture<'static, Result<u64>>),
    Known(u64),
}

#[async_trait]
impl ValueSource for EntryInView {
    async fn length(self: Arc<Self>) -> Result<u64> {
        let info = self.view.info(Lookup::Key(&self.key)).await?;
        Ok(info.ok_or_else(|| self.not_retained())?.length)
    }

    async fn pieces_from(self: Arc<Self>, start: u64) -> Result<Items<Bytes>> {
        self.view.pieces_from(Lookup::Key(&self.key), start).await?.ok_or_else(|| self.not_retained())
    }
}

impl EntryInView {
    fn not_retained(&self) -> Error {
        Error::new(
            ErrorKind::NotRetained,
            format!("the value of {} is no longer retained", escape_key(&self.key)),
        )
    }
}

impl ValueReader {
    /// A reader of `pieces`. It cannot seek; [`ValueReader::open`] gives one that can.
    pub fn new(pieces: Items<Bytes>) -> Self {
        let later_pieces = Ok(pieces.fuse().boxed());
        Self {
            position: 0,
            piece: Bytes::new(),
            piece_start: 0,
            later_pieces,
            source: None,
            length: Length::Unknown,
        }
    }

    /// A reader of the value of `key`; `None` if the key is absent. It holds `view` until it is dropped.
    ///
    /// # Errors
    ///
    /// As [`View::get`].
    pub async fn open(view: Arc<dyn View>, key: &[u8]) -> Result<Option<Self>> {
        let Some(pieces) = view.pieces(Lookup::Key(key)).await? else { return Ok(None) };
        let source = EntryInView { view, key: Bytes::copy_from_slice(clip_key(key)) };
        Ok(Some(Self::with_source(pieces, source)))
    }

    /// For a backend that needs no view: a reader of `pieces` that seeks in `source`.
    #[doc(hidden)]
    pub fn with_source(pieces: Items<Bytes>, source: impl ValueSource + 'static) -> Self {
        Self { source: Some(Arc::new(source)), ..Self::new(pieces) }
    }

    /// The source for a seek. Fails if the reader cannot seek.
    fn source(&self) -> Result<Arc<dyn ValueSource>> {
        let text = "a reader that was made from pieces cannot seek";
        self.source.clone().ok_or_else(|| Error::new(ErrorKind::Unsupported, text))
    }

    fn piece_end(&self) -> u64 {
        self.piece_start + self.piece.len() as u64
    }

    /// The next bytes, at most `length` of them, without blocking. They are empty at the end of the value.
    pub fn poll_bytes(&mut self, context: &mut Context<'_>, length: usize) -> Poll<io::Result<Bytes>> {
        if let Err(error) = &self.later_pieces {
            return Poll::Ready(Err(error.clone().into()));
        }
        let has_left_piece = !(self.piece_start..=self.piece_end()).contains(&self.position);
        if has_left_piece {
            self.restart_at_position()?;
        }
        // If the piece is used up, take the next piece that is not empty.
        while self.position == self.piece_end()
            && let Ok(later_pieces) = &mut self.later_pieces
        {
            match ready!(later_pieces.poll_next_unpin(context)) {
                None => break,
                Some(Ok(piece)) => {
                    self.piece = piece;
                    self.piece_start = self.position;
                }
                Some(Err(error)) => {
                    // Later reads repeat the error without its I/O kind. Otherwise `read_to_end` would retry
                    // an interrupted read forever.
                    self.later_pieces = Err(error.clone().with_io_kind(None));
                    return Poll::Ready(Err(error.into()));
                }
            }
        }
        let start = usize::try_from(self.position - self.piece_start).expect("the piece is in memory");
        let mut bytes = self.piece.slice(start..);
        bytes.truncate(length);
        self.position += bytes.len() as u64;
        Poll::Ready(Ok(bytes))
    }

    /// Replaces the pieces with a stream that begins at `position`. The first poll of that stream asks the
    /// source.
    fn restart_at_position(&mut self) -> Result<()> {
        let pieces = stream::once(self.source()?.pieces_from(self.position)).try_flatten();
        self.later_pieces = Ok(pieces.fuse().boxed());
        self.piece = Bytes::new();
        self.piece_start = self.position;
        Ok(())
    }

    /// [`Seek::seek`] without blocking. The position changes only when this call returns the new position.
    pub fn poll_seek(&mut self, context: &mut Context<'_>, target: SeekFrom) -> Poll<io::Result<u64>> {
        let length = match target {
            SeekFrom::End(_) => ready!(self.poll_length(context))?,
            // These targets do not depend on the length.
            SeekFrom::Start(_) | SeekFrom::Current(_) => 0,
        };
        let position = seek_position(target, self.position, length)?;
        if position != self.position {
            // This fails if the reader cannot seek.
            self.source()?;
        }
        self.position = position;
        Poll::Ready(Ok(position))
    }

    /// The length of the value. The source is asked once, and again only after a failure.
    fn poll_length(&mut self, context: &mut Context<'_>) -> Poll<Result<u64>> {
        loop {
            match &mut self.length {
                Length::Unknown => self.length = Length::Requested(self.source()?.length()),
                Length::Requested(request) => {
                    let answer = ready!(request.poll_unpin(context));
                    self.length = match &answer {
                        Ok(length) => Length::Known(*length),
                        Err(_) => Length::Unknown,
                    };
                    return Poll::Ready(answer);
                }
                Length::Known(length) => return Poll::Ready(Ok(*length)),
            }
        }
    }
}

impl std::fmt::Debug for ValueReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValueReader").field("position", &self.position).finish_non_exhaustive()
    }
}

impl Read for ValueReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = wait(poll_fn(|context| self.poll_bytes(context, buffer.len())))?;
        bytes.as_ref().read(buffer)
    }
}

impl Seek for ValueReader {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        wait(poll_fn(|context| self.poll_seek(context, target)))
    }
}

/// The position to which `target` leads from `current`, in a value of `length` bytes.
pub fn seek_position(target: SeekFrom, current: u64, length: u64) -> io::Result<u64> {
    let position = match target {
        SeekFrom::Start(position) => Some(position),
        SeekFrom::End(distance) => length.checked_add_signed(distance),
        SeekFrom::Current(distance) => current.checked_add_signed(distance),
    };
    let text = "cannot seek to a negative or overflowing position";
    position.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, text))
}

/// The pieces without their first `count` bytes.
pub fn skip_bytes(pieces: Items<Bytes>, mut count: u64) -> Items<Bytes> {
    let trimmed = pieces.map_ok(move |piece| {
        let skipped = piece.len().min(usize::try_from(count).unwrap_or(usize::MAX));
        count -= skipped as u64;
        piece.slice(skipped..)
    });
    trimmed.boxed()
}
