//! The arguments and the long help of `import` and `export`.
//!
//! The doc comments on the structs and their fields are the text of `--help`. A comment that begins with
//! formats, such as "tsv, csv:", belongs to an option that applies only to those. "Rows:" stands for the
//! formats lines, tsv, csv, jsonl and json. The two texts at the end of the file explain the formats.

use std::path::PathBuf;

use clap::Args;

use super::alignment::AlignmentArgs;
use super::{Reading, TableArgs};
use crate::formats::Format;
use crate::formats::decode;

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
    #[arg(long, conflicts_with = "table")]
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
    #[arg(long, value_name = "CHAR", value_parser = parse_separator)]
    pub(crate) separator: Option<u8>,
    /// Rows: the encoding of the input, such as windows-1252 [default: UTF-8, or that of a byte-order mark]
    #[arg(long, value_name = "NAME", value_parser = decode::named)]
    pub(crate) encoding: Option<&'static encoding_rs::Encoding>,
    /// Rows: change no byte, and keep byte-order marks, carriage returns and empty rows
    #[arg(long, conflicts_with = "encoding")]
    pub(crate) exact: bool,
    /// tsv, csv: remove the apostrophes that `export --formulas-as-text` added
    #[arg(long)]
    pub(crate) formulas_as_text: bool,
    /// Rows: allow repeated keys, and keep the last value of each
    #[arg(long)]
    pub(crate) keep_last: bool,
    /// jsonl, json: store this text for a value that is null
    #[arg(long, value_name = "TEXT")]
    pub(crate) null: Option<String>,
    /// jsonl, json: make the exported tokens valid, also in a store that is not empty
    #[arg(long)]
    pub(crate) tokens: bool,
    /// URL: only the main keyspace
    #[arg(long)]
    pub(crate) no_namespaces: bool,
    /// simd-r-drive: a file with a key on each line, to find the keys of hashes
    #[arg(long, value_name = "FILE")]
    pub(crate) keys: Option<PathBuf>,
    /// The largest number of rows in one commit
    #[arg(long, value_name = "ROWS", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub(crate) batch: u64,
    #[command(flatten)]
    pub(crate) alignment: AlignmentArgs,
    #[command(flatten)]
    pub(crate) table: TableArgs,
}

/// Arguments of `export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// The directory or file to write, or the URL of a store; - is standard output
    pub(crate) path: PathBuf,
    /// The format of the output [default: from the path]
    #[arg(long, value_enum)]
    pub(crate) format: Option<Format>,
    /// jsonl, json: write every namespace, also with --prefix, --from-key or --to-key
    #[arg(long)]
    pub(crate) all_namespaces: bool,
    /// Only the main keyspace
    #[arg(long, conflicts_with = "all_namespaces")]
    pub(crate) no_namespaces: bool,
    /// Leave out the entries that have a deadline
    #[arg(long)]
    pub(crate) skip_expiring: bool,
    /// Leave out the entries that are stored by hash only
    #[arg(long)]
    pub(crate) skip_hashed: bool,
    /// Write into a directory or store that is not empty, or over a file
    #[arg(long)]
    pub(crate) force: bool,
    /// Skip and list entries with damaged values, and exit with 3
    #[arg(long)]
    pub(crate) skip_damaged: bool,
    /// lines, tsv, csv: write unprintable bytes as \xNN, a backslash as \\
    #[arg(long)]
    pub(crate) escaped: bool,
    /// lines, tsv, csv: write all bytes as they are, also formulas; tsv then has no header
    #[arg(long)]
    pub(crate) exact: bool,
    /// dir: also write the files that a stored .gitignore hides, and those in .git
    #[arg(long)]
    pub(crate) all: bool,
    /// csv: begin with the first entry, not with a header
    #[arg(long)]
    pub(crate) no_header: bool,
    /// tsv, csv: put an apostrophe before cells that a spreadsheet would run as formulas
    #[arg(long)]
    pub(crate) formulas_as_text: bool,
    /// lines: write only the values, for any keys
    #[arg(long)]
    pub(crate) drop_keys: bool,
    /// Only the rows of a typed table; commas separate the parts of its keys
    #[arg(long, value_name = "NAME", conflicts_with_all = ["all_namespaces", "escaped", "skip_tables"])]
    pub(crate) table: Option<String>,
    #[command(flatten)]
    pub(crate) selection: super::Selection,
    #[command(flatten)]
    pub(crate) reading: Reading,
}

/// Parses `--separator`: a tab, or one punctuation character other than the quote, which encloses fields.
fn parse_separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii_punctuation() && *byte != b'"' => Ok(*byte),
        _ => Err("expected one character, as in ';', or the word tab".to_owned()),
    }
}

/// The end of `pentad import --help`.
pub(super) const IMPORT: &str = "\
Formats. Without --format, the extension of PATH decides:
  dir    a directory: one entry for each file. The key is the path inside the directory (with /), the value the contents.
         .gitignore files inside the directory apply, those outside do not. .git and the store itself are skipped.
         Links, devices, pipes and sockets are skipped with a note. Empty directories leave no entry. If a file cannot
         be read, the import names it, continues, and ends with exit code 3.
  lines  .lines, .txt: one entry for each line. The key is the line number in 12 digits, from 000000000001 on.
  tsv    .tsv: a key, a tab and a value on each line. With --exact or --escaped, the first tab ends the key.
  csv    .csv: two columns, quoted as usual, with commas, semicolons, tabs or bars between them.
  jsonl  .jsonl, .ndjson: one object for each line, with \"key\" and \"value\" as strings or numbers, or \"key_base64\" and
         \"value_base64\" for other bytes, and optionally \"expires_ns\" (nanoseconds since 1970).
         A value that is an object or an array is stored as JSON. \"namespace\" names a namespace, which is created.
  json   .json: an array of such objects, or one object whose members are the keys and values.
  consul, etcd
         only with --format: the JSON of `consul kv export`, or of `etcdctl get --prefix '' --write-out json`.
  simd-r-drive
         only with --format: a container of simd-r-drive, of any version. It stores key hashes instead of keys, so
         `get` and `scan` do not find its entries. --keys FILE names keys, one on each line, with escapes as in `scan`. Their
         entries get these keys, also if you repeat the import. Every checksum is verified; damaged regions are listed and
         skipped, and the import then ends with exit code 3.

Rows in gzip are unpacked, also from standard input; rows.csv.gz has the format csv. With --exact, only a PATH that ends in
.gz is unpacked.

--table reads the rows of `export --table`. A new table needs --key-type:
  pentad --store demo import orders.jsonl --table orders --key-type str,u64

An import stores all data of its rows, or fails and names the option to use. A first row with the names `key` and
`value` is a header. Titles above it, byte-order marks, the line ends of Windows and old Macs, `sep=` lines, empty rows,
empty columns and the row numbers of pandas are skipped. These need an option:
  other names in the first row      --header or --no-header
  further columns or fields         --key and --value choose two; --row-as-json stores all as one JSON object
  a repeated key                    --keep-last
  a value that is null              --null TEXT
  two separators that both fit      --separator
  text that is not UTF-8            --encoding
  quotes in tsv without a header    --exact keeps them; --format csv --separator tab removes them
For example:
  pentad --store demo import people.csv --key email --value name
  pentad --store demo import people.csv --key email --row-as-json
  pentad --store demo import log.tsv --key 3 --value 1
  pentad --store demo import prices.csv --encoding windows-1252

The output of `scan` is tsv with escapes, which --escaped reads:
  pentad --store demo scan > rows.tsv
  pentad --store copy import rows.tsv --escaped

A URL as PATH is a cluster or a store on object storage. It is copied as of one commit, with its namespaces:
  pentad --store demo import s3://bucket/demo

The tokens in an export become valid only in an empty store, or with --tokens.

An existing key gets the new value. Keys that the input does not contain do not change.

A file of rows is checked before any row is stored, so a bad row leaves the store unchanged. From a pipe, the rows before the
bad one are stored. Rows are committed in batches. After an error or Ctrl-C, a message says how many entries are durable. Rows are
held in memory, so use dir for values over 256 MiB.

With --json, standard output has one object for each line:
  {\"committed\": ENTRIES, \"sequence\": SEQUENCE}   after each durable batch, counted from the start
  {\"imported\": ENTRIES, \"bytes\", \"seconds\", \"first_sequence\", \"last_sequence\", \"skipped_links\",
   \"skipped_special\", \"ignored\", \"unreadable\", \"damaged\", \"unnamed\", \"store\"}   once, at the end";

/// The end of `pentad export --help`.
pub(super) const EXPORT: &str = "\
Exports the store as of one commit. jsonl and json hold its namespaces, tables and deadlines, and import restores them:
  pentad --store demo export all.jsonl
  pentad --store copy import all.jsonl

--namespace, --table, --prefix, --from-key and --to-key choose a part. --at exports an older commit. For the whole store it
needs a directory, because a server lists no dropped namespace:
  pentad --store demo export lost.jsonl --at 1041 --prefix user:

The formats are those of import. Without --format, the extension of PATH decides; a path without one becomes a directory.
PATH - writes to standard output. A file such as rows.jsonl.gz is compressed with gzip. For other compressors, pipe the
output into them. Only its owner can read a new file, and a replaced file keeps its mode.

If the format cannot hold the store, the export writes nothing, and names the options that it needs:
  namespaces, tables, deadlines         jsonl, or leave them out: --no-namespaces, --skip-tables, --skip-expiring
  entries stored by hash only           --skip-hashed; `pentad copy` and `pentad backup` keep them
  a cell such as =1+1 in tsv or csv     --formulas-as-text, or --exact if no spreadsheet opens the file
  bytes that are not text               --escaped
  a line break or tab in lines or tsv   --escaped
  other keys than line numbers          --drop-keys, for lines
  files that a .gitignore hides         --all, for dir
Give import the same --escaped, --exact, --formulas-as-text, --no-header and --all. tsv and csv begin with the header
`key`, `value`; tsv has none with --escaped or --exact. Keys with a lease of etcd are left out, as in `pentad copy`.

dir cannot hold keys with empty, . or .. components, a leading /, or NUL, nor a key that would be both a file and a
directory. The other formats refuse values over 256 MiB. Each file appears when it is complete.

--table writes the rows of one typed table, with keys as in `scan --table`. A note gives the options for their import.

A URL as PATH is a cluster or a store on object storage, which gets a copy:
  pentad --store demo export s3://bucket/demo

With --json, standard output has one object at the end:
  {\"exported\": ENTRIES, \"bytes\", \"seconds\", \"sequence\", \"damaged\": SKIPPED ENTRIES, \"namespaces\": EXPORTED, \"path\"}";
