//! The arguments and the long help of `import` and `export`.

use std::path::PathBuf;

use clap::Args;

use super::Reading;
pub(super) use super::help::{EXPORT, IMPORT};
use crate::decode;
use crate::formats::Format;

/// Arguments of `import`.
#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// A directory, file, FIFO, or the URL of a store; - is standard input
    pub(crate) path: PathBuf,
    /// The format of the input [default: from the path]
    #[arg(long, value_enum)]
    pub(crate) format: Option<Format>,
    /// dir: include ignored files and .git
    #[arg(long)]
    pub(crate) all: bool,
    /// lines, tsv, csv: read \xNN and \\ in keys and values
    #[arg(long)]
    pub(crate) escaped: bool,
    /// tsv, csv, jsonl, json: the column of the keys, by name, or by number from 1
    #[arg(long, value_name = "COLUMN")]
    pub(crate) key: Option<String>,
    /// tsv, csv, jsonl, json: the column of the values, by name, or by number from 1
    #[arg(long, value_name = "COLUMN")]
    pub(crate) value: Option<String>,
    /// tsv, csv, jsonl, json: the value is the whole row, as a JSON object
    #[arg(long, conflicts_with = "value")]
    pub(crate) row_as_json: bool,
    /// tsv, csv: the first row is a header
    #[arg(long, conflicts_with = "no_header")]
    pub(crate) header: bool,
    /// tsv, csv: the first row is an entry
    #[arg(long)]
    pub(crate) no_header: bool,
    /// csv: the character between the fields, or the word tab [default: detected]
    #[arg(long, value_name = "CHAR", value_parser = separator)]
    pub(crate) separator: Option<u8>,
    /// Rows: the encoding of the input, such as windows-1252 [default: UTF-8, or UTF-16 if detected]
    #[arg(long, value_name = "NAME", value_parser = decode::named)]
    pub(crate) encoding: Option<&'static encoding_rs::Encoding>,
    /// Rows: change no byte, and keep marks, carriage returns and empty rows
    #[arg(long, conflicts_with_all = ["encoding", "separator"])]
    pub(crate) exact: bool,
    /// tsv, csv: take off the apostrophes that `export --formulas-as-text` has added
    #[arg(long)]
    pub(crate) formulas_as_text: bool,
    /// simd-r-drive: a file with a key on each line, to find the keys of hashes
    #[arg(long, value_name = "FILE")]
    pub(crate) keys: Option<PathBuf>,
    /// The largest number of rows in one commit
    #[arg(long, value_name = "ROWS", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub(crate) batch: u64,
}

/// Arguments of `export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// The directory or file to write, or the URL of a store; - is standard output
    pub(crate) path: PathBuf,
    /// The format of the output [default: from the path]
    #[arg(long, value_enum)]
    pub(crate) format: Option<Format>,
    /// jsonl, json: also write the entries of every namespace
    #[arg(long)]
    pub(crate) all_namespaces: bool,
    /// Write into a directory or store that is not empty, or over a file
    #[arg(long)]
    pub(crate) force: bool,
    /// Skip and name entries with damaged values, and exit with 3
    #[arg(long)]
    pub(crate) skip_damaged: bool,
    /// lines, tsv, csv: write unprintable bytes as \xNN, a backslash as \\
    #[arg(long)]
    pub(crate) escaped: bool,
    /// csv: begin with the first entry, not with a header
    #[arg(long)]
    pub(crate) no_header: bool,
    /// tsv, csv: put an apostrophe before cells that a spreadsheet would run as formulas
    #[arg(long)]
    pub(crate) formulas_as_text: bool,
    /// lines: write only the values, for any keys
    #[arg(long)]
    pub(crate) drop_keys: bool,
    #[command(flatten)]
    pub(crate) reading: Reading,
}

/// The character between two fields.
fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii_punctuation() && *byte != b'"' => Ok(*byte),
        _ => Err("write one character, as in ';', or the word tab".to_owned()),
    }
}
