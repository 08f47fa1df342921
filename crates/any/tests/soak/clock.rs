//! The wall clock of this process and its children. Libfaketime reads its offset from a file.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{env, fs};

/// Longer than receipts and replaced tables live.
pub(crate) const STEP: Duration = Duration::from_hours(2);

pub(crate) struct Clock {
    file: PathBuf,
    offset: Duration,
}

impl Clock {
    pub(crate) fn new() -> Self {
        let file = env::var_os("FAKETIME_TIMESTAMP_FILE").expect("`cargo xtask stress soak` sets the clock");
        Self { file: file.into(), offset: Duration::ZERO }
    }

    pub(crate) fn advance(&mut self) {
        let (before, next) = (SystemTime::now(), self.file.with_extension("next"));
        self.offset += STEP;
        fs::write(&next, format!("+{}", self.offset.as_secs())).unwrap();
        fs::rename(next, &self.file).unwrap();
        assert!(before.elapsed().unwrap() > STEP / 2, "libfaketime did not advance the clock");
    }
}
