//! The formats of `import` and `export`: their names, and the file extensions that select them.
//!
//! Without `--format`, the extension of the path decides. The command reads and writes gzip itself, so
//! `rows.csv.gz` is csv. `other_compression` recognizes the compressors that the command lacks, so that a
//! verb can refuse a path such as `rows.csv.xz`.

use std::path::Path;

use clap::ValueEnum;

use crate::error::{Failure, Result};

/// A form of data outside the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// A directory tree: paths are keys, contents are values
    Dir,
    /// Lines: line numbers are keys
    Lines,
    /// Key, tab, value
    Tsv,
    /// Columns, quoted where needed
    Csv,
    /// An object with key and value per line
    Jsonl,
    /// An array of such objects; import also reads one object of keys and values
    Json,
    /// The output of `consul kv export`; only import reads it
    Consul,
    /// The output of `etcdctl get --write-out json`; only import reads it
    Etcd,
    /// A container of simd-r-drive; only import reads it
    #[value(name = "simd-r-drive")]
    SimdRDrive,
}

impl Format {
    /// The format that the extension of `path` selects. A final `.gz` is ignored.
    pub(crate) fn of_extension(path: &Path) -> Option<Self> {
        let path = if crate::formats::gzip::is_named(path) { Path::new(path.file_stem()?) } else { path };
        let extension = path.extension()?.to_str()?.to_ascii_lowercase();
        match extension.as_str() {
            "lines" | "txt" => Some(Self::Lines),
            "tsv" => Some(Self::Tsv),
            "csv" => Some(Self::Csv),
            "jsonl" | "ndjson" => Some(Self::Jsonl),
            "json" => Some(Self::Json),
            _ => None,
        }
    }

    /// The name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Dir => "dir",
            Self::Lines => "lines",
            Self::Tsv => "tsv",
            Self::Csv => "csv",
            Self::Jsonl => "jsonl",
            Self::Json => "json",
            Self::Consul => "consul",
            Self::Etcd => "etcd",
            Self::SimdRDrive => "simd-r-drive",
        }
    }

    /// Whether a spreadsheet opens the format as a table.
    pub(crate) fn is_table(self) -> bool {
        matches!(self, Self::Tsv | Self::Csv)
    }

    /// Whether the rows are JSON objects. Only those hold namespaces, key types and deadlines.
    pub(crate) fn is_json(self) -> bool {
        matches!(self, Self::Jsonl | Self::Json | Self::Consul | Self::Etcd)
    }

    /// Refuses the first option that does not fit `format`, which is `None` for the URL of a store. Each rule has an
    /// option, whether the user has given it, and its formats. `side` is "input" or "output".
    pub(crate) fn check_options(
        format: Option<Self>,
        side: &str,
        rules: &[(&str, bool, &[Self])],
    ) -> Result<()> {
        let fits = |formats: &[Self]| format.is_some_and(|format| formats.contains(&format));
        let Some((option, _, formats)) =
            rules.iter().find(|(_, is_given, formats)| *is_given && !fits(formats))
        else {
            return Ok(());
        };
        let Some(format) = format else {
            return Err(Failure::Usage(format!(
                "a URL names a store, so format options such as {option} do not apply"
            )));
        };
        let mut names = Vec::from_iter(formats.iter().map(|format| format.name())).join(", ");
        if let Some(comma) = names.rfind(',') {
            names.replace_range(comma..=comma, " and");
        }
        Err(Failure::Usage(format!("{option} is for {names}, and the {side} is {}", format.name())))
    }
}

/// The extension of `path`, if it stands for a compressor or an archive other than plain gzip.
pub(crate) fn other_compression(path: &Path) -> Option<&'static str> {
    const EXTENSIONS: [&str; 16] = [
        "7z", "br", "bz2", "lz", "lz4", "lzma", "lzo", "rar", "snappy", "sz", "tgz", "xz", "Z", "zip", "zst",
        "zstd",
    ];
    let extension = path.extension()?;
    let compressor = EXTENSIONS.into_iter().find(|known| extension.eq_ignore_ascii_case(known))?;
    // These short extensions also end the names of directories, such as `shop.com.br`. So they count only
    // after the extension of a format, as in `rows.csv.br`.
    let is_ambiguous = matches!(compressor, "br" | "lz" | "sz" | "Z");
    let stem = Path::new(path.file_stem()?);
    let follows_format = Format::of_extension(stem).is_some();
    if is_ambiguous && !follows_format { None } else { Some(compressor) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extensions_stand_for_formats() {
        for (path, format) in [
            ("a.tsv", Some(Format::Tsv)),
            ("a.b/c.CSV", Some(Format::Csv)),
            ("a.ndjson", Some(Format::Jsonl)),
            ("a.txt", Some(Format::Lines)),
            ("a.json", Some(Format::Json)),
            ("a.csv.GZ", Some(Format::Csv)),
            ("a.tar.gz", None),
            ("a.md", None),
            ("tsv", None),
            (".tsv", None),
        ] {
            assert_eq!(Format::of_extension(Path::new(path)), format, "{path}");
        }
    }

    #[test]
    fn names_are_the_ones_that_the_command_line_takes() {
        for format in Format::value_variants() {
            let ignore_case = false;
            assert_eq!(Format::from_str(format.name(), ignore_case), Ok(*format));
        }
    }
}
