//! The source of an import and its format, determined before a store is created.
//!
//! Invariant: if the path cannot be imported, it is refused before anything is created.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::args::{Global, ImportArgs};
use crate::error::{Failure, Result};
use crate::formats::{Choice, Dialect, Format, Formulas, other_compression};
use crate::gzip::{self, Gzip};
use crate::input::Origin;
use crate::real_path::real_path;
use crate::verbs::import::container::Container;
use crate::verbs::import::plan::RowOptions;

/// An input that passed the first checks.
#[derive(Debug)]
pub(crate) enum Source {
    /// A directory, by its real path.
    Tree(PathBuf),
    /// Rows.
    Rows {
        /// The name of the input in messages.
        name: PathBuf,
        origin: Origin,
        /// The length in bytes, for a file.
        length: Option<u64>,
        gzip: Gzip,
        options: RowOptions,
    },
    /// A container of simd-r-drive.
    Container(Container),
}

impl Source {
    /// Examines the path to import.
    pub(crate) fn find(global: &Global, arguments: &ImportArgs) -> Result<Self> {
        let path = &arguments.path;
        if path == Path::new("-") {
            let name = PathBuf::from("standard input");
            return Self::rows(global, arguments, name, Origin::Standard, None);
        }
        let refused = |error| Failure::Usage(format!("cannot import {}: {error}", path.display()));
        let metadata = fs::metadata(path).map_err(refused)?;
        if metadata.is_dir() {
            check_options(arguments, Format::Dir)?;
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
                check_options(arguments, Format::SimdRDrive)?;
                let container = Container::new(path.clone(), file, metadata.len(), arguments.keys.clone());
                return Ok(Self::Container(container));
            }
            return Self::rows(global, arguments, path.clone(), Origin::File(file), Some(metadata.len()));
        }
        Self::rows(global, arguments, path.clone(), Origin::Waiting(path.clone()), None)
    }

    fn rows(
        global: &Global,
        arguments: &ImportArgs,
        name: PathBuf,
        origin: Origin,
        length: Option<u64>,
    ) -> Result<Self> {
        let format = match arguments.format.or_else(|| Format::of_extension(&arguments.path)) {
            Some(Format::Dir) => {
                return Err(Failure::Usage(format!(
                    "{} is not a directory, which the format dir requires",
                    name.display()
                )));
            }
            Some(Format::SimdRDrive) => {
                let text =
                    format!("{} is not a file, which the format simd-r-drive requires", name.display());
                return Err(Failure::Usage(text));
            }
            Some(format) => format,
            None if let Some(extension) = other_compression(&arguments.path) => {
                let text = format!(
                    "cannot import {}: import unpacks .gz, but not .{extension}; unpack it first",
                    name.display()
                );
                return Err(Failure::Usage(text));
            }
            None => {
                return Err(Failure::Usage(format!(
                    "cannot infer the format of {} from its name; use --format lines, tsv, csv, jsonl or \
                     json",
                    name.display()
                )));
            }
        };
        check_options(arguments, format)?;
        let header = match (arguments.header, arguments.no_header) {
            (true, _) => Some(true),
            (_, true) => Some(false),
            _ => None,
        };
        let escaped = arguments.escaped;
        let text = !arguments.exact;
        let marked_formulas = if arguments.formulas_as_text { Formulas::of(format, escaped) } else { None };
        let namespaces = global.namespace().is_none();
        let dialect = Dialect { escaped, header, text, marked_formulas, namespaces, ..Dialect::EXACT };
        let choice = Choice {
            key: arguments.key.clone(),
            value: arguments.value.clone(),
            row_as_json: arguments.row_as_json,
        };
        let separator = arguments.separator;
        let encoding = arguments.encoding;
        // Exact rows may begin with any bytes, so only their name can tell.
        let gzip =
            if arguments.exact && !gzip::is_named(&arguments.path) { Gzip::Keep } else { Gzip::Unpack };
        Ok(Self::Rows {
            name,
            origin,
            length,
            gzip,
            options: RowOptions { format, dialect, choice, separator, encoding },
        })
    }

    /// The number of bytes to read, if known.
    pub(crate) fn length(&self) -> Option<u64> {
        match self {
            Self::Tree(_) => None,
            Self::Rows { length, .. } => *length,
            Self::Container(container) => Some(container.live_bytes()),
        }
    }

    /// Refuses an input that is the store itself or inside it.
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

fn check_options(arguments: &ImportArgs, format: Format) -> Result<()> {
    let unfit = |option: &str, formats: &str| {
        let name = format.name();
        Err(Failure::Usage(format!("{option} is for {formats}, and the input is {name}")))
    };
    if arguments.all && format != Format::Dir {
        return unfit("--all", "dir");
    }
    if arguments.escaped && !format.can_be_escaped() {
        return unfit("--escaped", "lines, tsv and csv");
    }
    let is_table = matches!(format, Format::Tsv | Format::Csv);
    let of_tables = [
        (arguments.header, "--header"),
        (arguments.no_header, "--no-header"),
        (arguments.formulas_as_text, "--formulas-as-text"),
    ];
    if let Some((_, option)) = of_tables.iter().find(|(is_given, _)| *is_given && !is_table) {
        return unfit(option, "tsv and csv");
    }
    let has_columns = is_table || matches!(format, Format::Jsonl | Format::Json);
    let of_columns = [
        (arguments.key.is_some(), "--key"),
        (arguments.value.is_some(), "--value"),
        (arguments.row_as_json, "--row-as-json"),
    ];
    if let Some((_, option)) = of_columns.iter().find(|(is_given, _)| *is_given && !has_columns) {
        return unfit(option, "tsv, csv, jsonl and json");
    }
    if arguments.separator.is_some() && format != Format::Csv {
        return unfit("--separator", "csv");
    }
    if arguments.encoding.is_some() && matches!(format, Format::Dir | Format::SimdRDrive) {
        return unfit("--encoding", "rows");
    }
    if arguments.table.name.is_some() && matches!(format, Format::Dir | Format::SimdRDrive) {
        return unfit("--table", "rows");
    }
    if arguments.keys.is_some() && format != Format::SimdRDrive {
        return unfit("--keys", "simd-r-drive");
    }
    Ok(())
}
