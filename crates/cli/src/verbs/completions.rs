//! `completions`: prints the completion script for a shell.

use clap::CommandFactory as _;

use crate::args::{Arguments, CompletionsArgs};
use crate::error::Result;
use crate::terminal::output::Output;

pub(crate) fn run(arguments: &CompletionsArgs) -> Result<()> {
    // Generated in memory, because the generator panics on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut Arguments::command(), "pentad", &mut script);
    let mut output = Output::new();
    output.with(|stream| stream.write_all(&script))?;
    output.finish()
}
