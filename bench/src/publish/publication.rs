//! `--publish` in a program that writes one block.

use std::path::Path;

use super::sources::ROOT;
use super::{Machine, Scale, check, write_block};

/// A run that has met the rules.
#[derive(Debug)]
pub struct Publication {
    machine: Machine,
    passes: usize,
}

impl Publication {
    /// Checks the rules before the first measurement. The program keeps its data beside its own file.
    pub fn begin(passes: usize) -> Result<Self, String> {
        let program =
            std::env::current_exe().map_err(|error| format!("the path of this program: {error}"))?;
        let mut machine = Machine::look(&program)?;
        machine.sample_processors()?;
        check(&machine, passes, Scale::Full)?;
        Ok(Self { machine, passes })
    }

    /// Writes the figures, the machine and the commit into a block of a published page.
    pub fn write(self, page: &str, block: &str, figures: &str) -> Result<(), String> {
        let label = format!("Commit {}. Passes: {}.", self.machine.commit, self.passes);
        let text = format!("{}\n\n{}", figures.trim(), self.machine.list_conditions(&label));
        write_block(&Path::new(ROOT).join(page), block, &text)
    }
}
