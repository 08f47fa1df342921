//! The `pentad` command. The library beside this file does the work.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    // The main thread has a stack of 1 MiB on Windows, and of 8 MiB elsewhere.
    #[cfg(windows)]
    if let Ok(thread) = std::thread::Builder::new().stack_size(8 << 20).spawn(pentad::main) {
        return thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
    pentad::main()
}
