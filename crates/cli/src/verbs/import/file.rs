//! Reads a file of rows repeatedly, for the checks before an import.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use pentad_engine::env::FileExt as _;

use super::plan::START_BYTES;
use crate::error::Result;
use crate::formats::gzip::{Decoder, Gzip, MAGIC};
use crate::formats::input;
use crate::terminal::progress::Progress;

/// A regular file, plain or in gzip.
pub(super) struct RowFile<'f> {
    start: FromStart<'f>,
    is_gzip: bool,
}

impl<'f> RowFile<'f> {
    pub(super) fn new(name: &Path, file: &'f File, gzip: Gzip, progress: &'f Progress) -> Result<Self> {
        let start = FromStart { file, offset: 0, progress };
        let mut magic = Vec::new();
        let read = start.clone().take(MAGIC.len() as u64).read_to_end(&mut magic);
        read.map_err(|error| input::failure(name, error))?;
        Ok(Self { start, is_gzip: gzip == Gzip::Unpack && magic == MAGIC })
    }

    /// The contents, from their first byte.
    pub(super) fn contents(&self) -> impl BufRead + 'f {
        let start = self.start.clone();
        let contents: Box<dyn Read> =
            if self.is_gzip { Box::new(Decoder::new(start)) } else { Box::new(start) };
        BufReader::with_capacity(START_BYTES, contents)
    }

    /// Verifies the checksums of gzip, and returns the unpacked length; `None` for a plain file. Without this step,
    /// damage would be reported as a malformed row.
    pub(super) fn check_gzip(&self, name: &Path) -> Result<Option<u64>> {
        let length = self.is_gzip.then(|| io::copy(&mut self.contents(), &mut io::sink()));
        length.transpose().map_err(|error| input::failure(name, error))
    }
}

/// Reads a file from its beginning without moving the file's own position.
#[derive(Clone)]
struct FromStart<'f> {
    file: &'f File,
    offset: u64,
    progress: &'f Progress,
}

impl Read for FromStart<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // On Windows a read at an offset moves the position.
        let position = io::Seek::stream_position(&mut self.file)?;
        let read = loop {
            match self.file.read_at(buffer, self.offset) {
                // Some of the readers above do not retry.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        io::Seek::seek(&mut self.file, io::SeekFrom::Start(position))?;
        self.offset += read as u64;
        self.progress.set_position(self.offset);
        Ok(read)
    }
}
