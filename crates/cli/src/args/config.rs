//! The arguments of `config` and `completions`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

pub(super) const CONFIG_AFTER_HELP: &str = "\
The file is TOML. Its keys are the long options of `serve`, and `store`:

  store = \"/var/lib/pentad\"
  listen = \"127.0.0.1:7420\"
  join = [\"127.0.0.1:7421\", \"127.0.0.1:7422\"]
  size-max = \"10GB\"
  insecure = true

Environment variables override the file: PENTAD_SERVE_ and the name of the option in capitals, as in PENTAD_SERVE_SNAPSHOT_BYTES. Options
on the command line of `serve` override both. PENTAD_STORE applies only if none of them names a store.

With --json, `show` prints one object for each setting: {\"key\", \"value\" (null if unset or secret), \"from\"}.";

/// Arguments of `config`.
#[derive(Args, Debug)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    pub(crate) verb: ConfigVerb,
}

/// The subcommands of `config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigVerb {
    /// Validate a settings file without starting a node
    Check {
        /// The file
        file: PathBuf,
    },
    /// Print every setting, its value and its source; secrets are hidden
    Show {
        /// The file [default: the environment alone]
        file: Option<PathBuf>,
    },
}

/// Arguments of `completions`.
#[derive(Args, Debug)]
pub(crate) struct CompletionsArgs {
    /// The shell
    pub(crate) shell: clap_complete::Shell,
}
