//! The log of a server, on standard error.
//!
//! Invariant: no thread of the server waits for the reader of a pipe or a terminal. Lines pass through a bounded
//! queue. The log drops the lines that do not fit, and reports their number once its reader has returned.

use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use crate::args::LogFormat;

/// A queue with this many bytes takes no further line.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long [`flush`] waits for the reader.
const FLUSH_MAX: Duration = Duration::from_secs(2);

static QUEUE: Mutex<Queue> = Mutex::new(Queue { text: Vec::new(), dropped_lines: 0, is_writing: false });
static CHANGED: Condvar = Condvar::new();

struct Queue {
    text: Vec<u8>,
    dropped_lines: u64,
    is_writing: bool,
}

pub(crate) fn start(form: LogFormat) -> io::Result<()> {
    // A file has no reader to wait for, and gets the last lines before a crash this way.
    let writer = if is_file() {
        BoxMakeWriter::new(io::stderr)
    } else {
        std::thread::Builder::new().name("pentad-log".to_owned()).spawn(write_lines)?;
        BoxMakeWriter::new(|| QueueWriter)
    };
    // openraft logs errors whenever nodes come and go. The node itself reports an error that ends it.
    let filter = EnvFilter::try_from_env("PENTAD_LOG")
        .unwrap_or_else(|_| EnvFilter::new("info,openraft=off,slatedb=error"));
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer);
    // The report of a failed write would go to the same file, and panic there.
    let log = log.log_internal_errors(false);
    // Fails if a log has been started already, which then continues.
    drop(match form {
        LogFormat::Text => log.with_ansi(false).try_init(),
        LogFormat::Json => log.json().try_init(),
    });
    // From now on the warnings of the libraries are lines of the log too.
    pentad_any::on_warning(|text| tracing::warn!(target: "pentad", "{text}"));
    Ok(())
}

/// Waits for the queued lines. Returns false if nobody reads them; any write to standard error would block then.
pub(crate) fn flush() -> bool {
    let waited =
        CHANGED.wait_timeout_while(queue(), FLUSH_MAX, |queue| queue.is_writing || !queue.text.is_empty());
    let (_queue, wait) = waited.unwrap_or_else(PoisonError::into_inner);
    !wait.timed_out()
}

fn is_file() -> bool {
    cfg_select! {
        unix => std::os::fd::AsFd::as_fd(&io::stderr())
            .try_clone_to_owned()
            .and_then(|descriptor| std::fs::File::from(descriptor).metadata())
            .is_ok_and(|metadata| metadata.is_file()),
        _ => false,
    }
}

/// The subscriber writes each line with one call.
struct QueueWriter;

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = queue();
        if queue.text.len() < QUEUE_BYTES_MAX {
            queue.text.extend_from_slice(line);
            CHANGED.notify_all();
        } else {
            queue.dropped_lines += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_lines() {
    loop {
        let waited = CHANGED.wait_while(queue(), |queue| queue.text.is_empty());
        let Queue { text, dropped_lines, .. } = std::mem::replace(
            &mut *waited.unwrap_or_else(PoisonError::into_inner),
            Queue { text: Vec::new(), dropped_lines: 0, is_writing: true },
        );
        if dropped_lines > 0 {
            tracing::error!(dropped_lines, "the log has lost lines, because nobody read standard error");
        }
        // One write for each line keeps it whole in a pipe that other processes share.
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            // A closed pipe leaves no place for a report.
            drop(io::stderr().write_all(line));
        }
        queue().is_writing = false;
        CHANGED.notify_all();
    }
}

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
