//! `Target`: the output of an export of rows, which is a file or standard output.
//!
//! The export opens a target, writes its rows to [`Target::stream`], and then calls `Target::complete`. If
//! the export fails, it drops the target instead.
//!
//! A regular file is a [`Partial`] until it is complete and synced. Standard output, devices and FIFOs are written
//! to directly.

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use pentad_engine::env::{Disk as _, RealDisk};

use super::partial::Partial;
use crate::error::{Failure, Result};
use crate::formats::gzip;
use crate::real_path::real_path;
use crate::terminal::output;

const BUFFER_BYTES: usize = 1 << 20;

/// An output of rows.
pub(crate) struct Target {
    stream: BufWriter<Box<dyn Sink>>,
    /// The path that the user named; `None` for standard output.
    path: Option<PathBuf>,
    /// `None` if the rows go directly to the output.
    partial: Option<Partial>,
}

impl Target {
    pub(crate) fn standard() -> Self {
        Self { stream: buffered(io::stdout().lock()), path: None, partial: None }
    }

    /// Writes to the file at `path`, in gzip if its name says so. An existing regular file is replaced only
    /// with `force`.
    pub(crate) fn file(path: &Path, force: bool) -> Result<Self> {
        let refused =
            |why: &str| Err(Failure::Refused(format!("cannot export to {}: {why}", path.display())));
        match fs::metadata(path) {
            Ok(metadata) if metadata.is_dir() => {
                return refused("it is a directory; use --format dir for one");
            }
            Ok(metadata) if !metadata.is_file() => return Self::device_or_fifo(path),
            Ok(_regular_file) if force => {}
            Ok(_regular_file) => {
                return refused("it already exists; name another file, or --force to replace it");
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(Failure::io("inspect", path, error)),
        }
        // A rename would replace a link, and leave the file behind it as it was.
        let real = if path.is_symlink() { real_path(path)? } else { path.to_owned() };
        let partial = Partial::beside(&real)?;
        let file = partial.file.try_clone().map_err(|error| Failure::io("create", path, error))?;
        Ok(Self { stream: file_stream(path, file), path: Some(real), partial: Some(partial) })
    }

    /// Opens `path` itself, because a rename would replace the device or the FIFO with a regular file.
    fn device_or_fifo(path: &Path) -> Result<Self> {
        let file =
            File::options().write(true).open(path).map_err(|error| Failure::io("open", path, error))?;
        Ok(Self { stream: file_stream(path, file), path: Some(path.to_owned()), partial: None })
    }

    /// The stream for the rows.
    pub(crate) fn stream(&mut self) -> &mut dyn Write {
        &mut self.stream
    }

    /// Converts an error of [`Target::stream`] into a failure that names the output.
    pub(crate) fn failure(&self, error: io::Error) -> Failure {
        match &self.path {
            None => output::failure(error),
            Some(_) if error.kind() == ErrorKind::BrokenPipe => Failure::ClosedPipe,
            Some(path) => Failure::io("write", path, error),
        }
    }

    /// Writes the buffered rows and any gzip trailer, and then gives a partial file its final name.
    pub(crate) fn complete(mut self) -> Result<()> {
        self.stream.flush().map_err(|error| self.failure(error))?;
        self.stream.get_mut().write_trailer().map_err(|error| self.failure(error))?;
        let (Some(partial), Some(path)) = (self.partial, self.path) else { return Ok(()) };
        drop(self.stream);
        let directory = real_path(&Path::new(".").join(path.parent().unwrap_or(&path)))?;
        let named = partial.file.sync_all().and_then(|()| partial.rename_to(&path));
        let synced = named.and_then(|()| RealDisk.sync_dir(&directory));
        synced.map_err(|error| Failure::io("write", &path, error))
    }

    /// Describes what the user is left with if the export fails after `entries` entries. This call changes
    /// nothing: `drop` removes the partial file.
    pub(crate) fn abandon(&self, entries: u64) -> String {
        match &self.path {
            Some(path) if self.partial.is_some() => format!("{} was not written", path.display()),
            Some(path) => format!("the output in {} is truncated after {entries} entries", path.display()),
            None => format!("the output is truncated after {entries} entries"),
        }
    }
}

/// A stream that may need a trailer after the last row. Only gzip has one.
trait Sink: Write {
    fn write_trailer(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sink for File {}

impl Sink for io::StdoutLock<'_> {}

/// A gzip stream that gets its trailer only on request, so that an abandoned export does not look complete.
struct Gzipped(GzEncoder<Box<dyn Write>>);

impl Write for Gzipped {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Sink for Gzipped {
    fn write_trailer(&mut self) -> io::Result<()> {
        self.0.try_finish()
    }
}

impl Drop for Gzipped {
    fn drop(&mut self) {
        // The encoder writes a missing trailer when it is dropped.
        *self.0.get_mut() = Box::new(io::sink());
    }
}

/// Wraps `file` in a buffer, and in a compressor if the final `path` has the name of a gzip file.
fn file_stream(path: &Path, file: File) -> BufWriter<Box<dyn Sink>> {
    if gzip::is_named(path) {
        buffered(Gzipped(GzEncoder::new(Box::new(file), Compression::default())))
    } else {
        buffered(file)
    }
}

fn buffered(stream: impl Sink + 'static) -> BufWriter<Box<dyn Sink>> {
    BufWriter::with_capacity(BUFFER_BYTES, Box::new(stream))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORCE: bool = true;
    const NO_FORCE: bool = false;

    #[test]
    fn a_file_appears_when_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out.tsv");
        let mut target = Target::file(&path, NO_FORCE).unwrap();
        target.stream().write_all(b"row").unwrap();
        assert!(!path.exists());

        target.complete().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"row");
        // No partial file is left beside the output.
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    /// The reader of a FIFO got a valid file with a part of the rows.
    #[test]
    fn f47_an_abandoned_gzip_stream_has_no_trailer() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut stream = file_stream(Path::new("out.gz"), file.reopen().unwrap());
        stream.write_all(b"row").unwrap();
        drop(stream);
        let error = io::copy(&mut gzip::Decoder::new(file), &mut io::sink()).unwrap_err();
        assert!(error.to_string().contains("is truncated"), "{error}");
    }

    #[test]
    fn an_abandoned_file_leaves_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let mut target = Target::file(&directory.path().join("out.tsv"), NO_FORCE).unwrap();
        target.stream().write_all(b"row").unwrap();
        drop(target);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_file_is_replaced_only_by_force() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out.tsv");
        fs::write(&path, "old").unwrap();
        assert!(matches!(Target::file(&path, NO_FORCE), Err(Failure::Refused(_))));

        // Even with force, an export that does not complete keeps the old file.
        drop(Target::file(&path, FORCE).unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"old");

        Target::file(&path, FORCE).unwrap().complete().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"");
    }
}
