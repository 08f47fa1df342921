//! The arguments of `tables`, and of the verbs that write the rows of a typed table.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};

use crate::error::Failure;

/// Arguments of `tables`.
#[derive(Args, Debug)]
pub(crate) struct TablesArgs {
    /// Delete all rows of this table
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) drop: Option<String>,
}

/// The table of `put` and `import`.
#[derive(Args, Debug)]
pub(crate) struct TableArgs {
    /// Write to a typed table; commas separate the parts of a key
    #[arg(id = "table", long = "table", value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// With --table: the key type of a new table, such as str,u64
    #[arg(long, value_name = "TYPE", requires = "table")]
    pub(crate) key_type: Option<String>,
    /// With --table: the values are json or raw [default: as in the table's first row, or json]
    #[arg(long, value_enum, requires = "table", hide_possible_values = true)]
    pub(crate) codec: Option<Codec>,
}

impl TableArgs {
    /// Adds the reason that a verb which usually creates the store has not done so.
    pub(crate) fn explain(failure: Failure) -> Failure {
        match failure {
            Failure::NoStore(_) => failure.after("with --table, a new store needs --key-type".to_owned()),
            failure => failure,
        }
    }
}

/// The form of a table's values outside the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Codec {
    /// JSON, or the stored bytes of another codec with their marker
    Json,
    /// Any bytes
    Raw,
}
