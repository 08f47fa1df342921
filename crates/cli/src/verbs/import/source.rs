//! `Source`: the input of an import, and its format.
//!
//! `Source::find` is the first step of an import. It looks at the type of the path, takes the format from
//! `--format` or from the extension, and refuses the options that do not fit that format. It opens a regular
//! file, but reads nothing.
//!
//! Invariant: these checks run before the store is opened, so a path that they refuse creates nothing.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use clap::ValueEnum as _;

use crate::args::ImportArgs;
use crate::error::{Failure, Result};
use crate::formats::gzip::{self, Gzip};
use crate::formats::input::Origin;
use crate::formats::{Choice, Dialect, Format, other_compression};
use crate::real_path::real_path;
use crate::verbs::import::container::Container;
use crate::verbs::import::plan::RowOptions;

/// An input that passed the first checks.
#[derive(Debug)]
pub(crate) enum Source {
    /// A directory, by its real path. Each file in it becomes an entry.
    Tree(PathBuf),
    /// Rows of lines, tsv, csv or JSON, from a file or a pipe.
    Rows {
        /// The name of the input in messages. For a file, this is its path.
        name: PathBuf,
        origin: Origin,
        /// The length in bytes, for a regular file.
        length: Option<u64>,
        /// Whether the input is unpacked if it begins like a gzip file.
        gzip: Gzip,
        options: RowOptions,
    },
    /// The data file of simd-r-drive, another key-value store.
    Container(Container),
}

impl Source {
    /// Examines the path to import.
    pub(crate) fn find(arguments: &ImportArgs) -> Result<Self> {
        let path = &arguments.path;
        if path == Path::new("-") {
            let name = PathBuf::from("standard input");
            return Self::rows(arguments, name, Origin::Standard, None);
        }
        let refused = |error| Failure::Usage(format!("cannot import {}: {error}", path.display()));
        let metadata = fs::metadata(path).map_err(refused)?;
        if metadata.is_dir() {
            check_options(arguments, Some(Format::Dir))?;
            return match arguments.format {
                None | Some(Format::Dir) => Ok(Self::Tree(real_path(path)?)),
                Some(format) => Err(Failure::Usage(format!(
                    "{} is a directory, which cannot be read as {}",
                    path.display(),
                    format.name()
                ))),
            };
        }
        if metadata.is_file() {
            let file = File::open(path).map_err(refused)?;
            if arguments.format == Some(Format::SimdRDrive) {
                check_options(arguments, Some(Format::SimdRDrive))?;
                let container = Container::new(path.clone(), file, metadata.len(), arguments.keys.clone());
                return Ok(Self::Container(container));
            }
            return Self::rows(arguments, path.clone(), Origin::File(file), Some(metadata.len()));
        }
        // The path is a FIFO or a device. It is opened later, because opening a FIFO waits for a writer.
        Self::rows(arguments, path.clone(), Origin::Waiting(path.clone()), None)
    }

    /// Makes a `Source::Rows`. `length` is `None` for a pipe.
    fn rows(arguments: &ImportArgs, name: PathBuf, origin: Origin, length: Option<u64>) -> Result<Self> {
        let format = row_format(arguments, &name)?;
        check_options(arguments, Some(format))?;
        let options = row_options(arguments, format);
        if gzip::is_named(&name) && length.is_some_and(|length| length < gzip::MAGIC.len() as u64) {
            return Err(Failure::Usage(format!(
                "cannot import {}: {}",
                name.display(),
                gzip::Broken::Truncated
            )));
        }
        // With `--exact`, rows may begin with any bytes, also with those of gzip. So the file name decides.
        let gzip =
            if arguments.exact && !gzip::is_named(&arguments.path) { Gzip::Keep } else { Gzip::Unpack };
        Ok(Self::Rows { name, origin, length, gzip, options })
    }

    /// The number of bytes to read, if known.
    pub(crate) fn length(&self) -> Option<u64> {
        match self {
            Self::Tree(_) => None,
            Self::Rows { length, .. } => *length,
            Self::Container(container) => Some(container.live_bytes()),
        }
    }

    /// Refuses an input that is the directory `store` or inside it. `store` must be a real path.
    pub(crate) fn check_outside(&self, store: &Path) -> Result<()> {
        let path = match self {
            Self::Tree(root) => root.clone(),
            Self::Rows { name, origin: Origin::File(_), .. } => real_path(name)?,
            Self::Container(container) => real_path(container.name())?,
            Self::Rows { .. } => return Ok(()),
        };
        if path.starts_with(store) {
            let text = format!("cannot import {}: it is inside the store", path.display());
            return Err(Failure::Usage(text));
        }
        Ok(())
    }
}

/// The format of the rows in the input `name`, from `--format` or else from the extension of the path.
fn row_format(arguments: &ImportArgs, name: &Path) -> Result<Format> {
    let name = name.display();
    let refusal = match arguments.format.or_else(|| Format::of_extension(&arguments.path)) {
        Some(Format::Dir) => format!("{name} is not a directory, which the format dir requires"),
        Some(Format::SimdRDrive) => format!("{name} is not a file, which the format simd-r-drive requires"),
        Some(format) => return Ok(format),
        None if let Some(extension) = other_compression(&arguments.path) => {
            format!("cannot import {name}: import unpacks .gz, but not .{extension}; unpack it first")
        }
        None => format!(
            "cannot infer the format of {name} from its name; use --format lines, tsv, csv, jsonl or json"
        ),
    };
    Err(Failure::Usage(refusal))
}

/// Collects the arguments that say how to parse the rows.
fn row_options(arguments: &ImportArgs, format: Format) -> RowOptions {
    let choice = Choice {
        key: arguments.key.clone(),
        value: arguments.value.clone(),
        row_as_json: arguments.row_as_json,
    };
    let dialect = Dialect {
        escaped: arguments.escaped,
        exact: arguments.exact,
        header: (arguments.header || arguments.no_header).then_some(arguments.header),
        separator: arguments.separator,
        marks_formulas: arguments.formulas_as_text,
        choice,
        null: arguments.null.clone(),
        members: false,
        is_numbered: false,
    };
    RowOptions { format, dialect, encoding: arguments.encoding }
}

/// Refuses the first option that the user has given and that has no meaning for `format`. `None` stands for a URL.
pub(super) fn check_options(arguments: &ImportArgs, format: Option<Format>) -> Result<()> {
    use Format::{Consul, Csv, Dir, Etcd, Json, Jsonl, Lines, SimdRDrive, Tsv};

    let rows = &[Lines, Tsv, Csv, Jsonl, Json, Consul, Etcd][..];
    let (columns, tables, json) = (&[Tsv, Csv, Jsonl, Json][..], &[Tsv, Csv][..], &[Jsonl, Json][..]);
    let rules = [
        ("--format", arguments.format.is_some(), Format::value_variants()),
        ("--all", arguments.all, &[Dir]),
        ("--escaped", arguments.escaped, &[Lines, Tsv, Csv]),
        ("--exact", arguments.exact, Format::value_variants()),
        ("--header", arguments.header, tables),
        ("--no-header", arguments.no_header, tables),
        ("--formulas-as-text", arguments.formulas_as_text, tables),
        ("--key", arguments.key.is_some(), columns),
        ("--value", arguments.value.is_some(), &[Tsv, Csv, Jsonl, Json, Consul, Etcd]),
        ("--row-as-json", arguments.row_as_json, columns),
        ("--separator", arguments.separator.is_some(), &[Csv]),
        ("--null", arguments.null.is_some(), json),
        ("--tokens", arguments.tokens, json),
        ("--keep-last", arguments.keep_last, rows),
        ("--encoding", arguments.encoding.is_some(), rows),
        ("--table", arguments.table.name.is_some(), rows),
        ("--keys", arguments.keys.is_some(), &[SimdRDrive]),
    ];
    if arguments.no_namespaces && format.is_some() {
        return Err(Failure::Usage("--no-namespaces is for the URL of a store".to_owned()));
    }
    Format::check_options(format, "input", &rules)
}
