//! The only way in which a test says that this machine cannot run it.
//!
//! The test runner counts such a test as passed. `cargo xtask` reads the line instead: `ci` names the test and
//! does not remember the check, and `ci --all` fails.

use std::io::{self, Write as _};

/// Reports that `test` cannot run here. The caller then returns.
pub fn skip(test: &str, why: &str) {
    let line = format!("\nskipped: {test}: {}\n", why.trim().replace('\n', "; "));
    // The test runner hides the output of `println!` if the test passes.
    io::stdout().write_all(line.as_bytes()).unwrap();
}

/// Outside Linux, skips the calling test and names the feature that it needs.
#[macro_export]
macro_rules! needs_linux {
    ($feature:literal) => {
        if !cfg!(target_os = "linux") {
            let test = std::thread::current();
            $crate::skip(test.name().unwrap_or(module_path!()), concat!("needs Linux for ", $feature));
            return;
        }
    };
}
