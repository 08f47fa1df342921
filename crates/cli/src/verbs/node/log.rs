//! The log of a server, on standard error. `serve` calls [`start`], and then logs through `tracing`.
//!
//! If standard error is a regular file on Unix, each thread writes its lines directly. A pipe or a terminal
//! would block the thread whenever nobody reads. So in that case:
//!
//! 1. A thread that logs appends its line to a bounded queue. If the queue is full, it only counts the line.
//! 2. The thread `pentad-log` takes the whole queue, logs the number of dropped lines, and writes the lines.
//! 3. Before the process exits, [`flush`] waits a short time for that thread.
//!
//! Invariant: logging never makes a thread of the server wait for the reader of a pipe or a terminal.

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
/// Notified when a line is queued, and when the log thread has written the lines that it took.
static CHANGED: Condvar = Condvar::new();

struct Queue {
    /// The waiting lines, each with its newline.
    text: Vec<u8>,
    /// The lines that did not fit, since the log thread last took the queue.
    dropped_lines: u64,
    /// Whether the log thread has taken lines that it has not yet written.
    is_writing: bool,
}

/// Starts the log. The variable `PENTAD_LOG` selects its levels.
pub(crate) fn start(form: LogFormat) -> io::Result<()> {
    // A file has no reader to wait for. Without a queue, it also gets the last lines before a crash.
    let writer = if is_stderr_a_file() {
        BoxMakeWriter::new(io::stderr)
    } else {
        std::thread::Builder::new().name("pentad-log".to_owned()).spawn(write_lines)?;
        BoxMakeWriter::new(|| QueueWriter)
    };
    // openraft is silent by default, because it logs errors whenever nodes come and go. If an error of Raft
    // ends the node, the node logs that itself.
    let filter = EnvFilter::try_from_env("PENTAD_LOG")
        .unwrap_or_else(|_| EnvFilter::new("info,openraft=off,slatedb=error"));
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer);
    // The subscriber would report a failed write on standard error again, and panic when that fails too.
    let log = log.log_internal_errors(false);
    // `try_init` fails only if a log has been started already. That log then continues.
    drop(match form {
        LogFormat::Text => log.with_ansi(false).try_init(),
        LogFormat::Json => log.json().try_init(),
    });
    // From now on the warnings of the libraries are lines of the log too.
    pentad_any::on_warning(|text| tracing::warn!(target: "pentad", "{text}"));
    Ok(())
}

/// Waits until the queued lines are written. Returns false if that takes longer than `FLUSH_MAX`. Nobody
/// reads standard error then, so any further write to it would block.
pub(crate) fn flush() -> bool {
    let waited = CHANGED
        .wait_timeout_while(lock_queue(), FLUSH_MAX, |queue| queue.is_writing || !queue.text.is_empty());
    let (_queue, wait) = waited.unwrap_or_else(PoisonError::into_inner);
    !wait.timed_out()
}

fn is_stderr_a_file() -> bool {
    cfg_select! {
        unix => std::os::fd::AsFd::as_fd(&io::stderr())
            .try_clone_to_owned()
            .and_then(|descriptor| std::fs::File::from(descriptor).metadata())
            .is_ok_and(|metadata| metadata.is_file()),
        _ => false,
    }
}

/// Appends to the queue. The subscriber writes each line with one call, so only whole lines are dropped.
struct QueueWriter;

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = lock_queue();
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

/// The body of the log thread.
fn write_lines() {
    loop {
        let Queue { text, dropped_lines, .. } = take_queued_lines();
        if dropped_lines > 0 {
            tracing::error!(dropped_lines, "the log has lost lines, because nobody read standard error");
        }
        // One write for each line keeps it whole in a pipe that other processes share.
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            // A closed pipe leaves no place for a report.
            drop(io::stderr().write_all(line));
        }
        lock_queue().is_writing = false;
        CHANGED.notify_all();
    }
}

/// Waits until the queue has a line. Then takes its contents, and marks them as being written.
fn take_queued_lines() -> Queue {
    let waited = CHANGED.wait_while(lock_queue(), |queue| queue.text.is_empty());
    let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
    std::mem::replace(&mut *queue, Queue { text: Vec::new(), dropped_lines: 0, is_writing: true })
}

fn lock_queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
