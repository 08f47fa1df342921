//! `pentad export`: writes one view of a store to a file of rows, a directory tree, or another store.
//!
//! 1. [`run`] checks the options, and chooses the output. A URL names another store, which gets a copy. Any
//!    other path gets the format of `--format`, or the format that its extension suggests.
//! 2. `export` opens one view of the store, and passes it to `copy_store` or `write_files`.
//! 3. `export` prints a summary.
//!
//! The path `-` means standard output. With `--table`, the export covers only the rows of one typed table,
//! and a file gets their keys in typed form. Without it, such rows are ordinary entries with encoded keys.
//!
//! Invariant: an export that succeeds has lost nothing that the user did not ask it to drop, except leased keys. If
//! `--skip-damaged` has left out entries, the command fails at the end, although the output is usable.

use std::path::Path;
use std::time::{Duration, Instant};

use pentad_keyspace::{Address, KeyRange};
use serde_json::{Map, json};

use super::contents::{Contents, Exported};
use super::rows::write_rows;
use super::survey::survey;
use super::unpack::unpack;
use crate::args::{AsOf, ExportArgs, Global, Selection};
use crate::error::{Failure, Result};
use crate::formats::{Dialect, Format, Writer, other_compression};
use crate::place::Place;
use crate::place::session::{self, Session};
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::human;
use crate::text::json::insert_bytes;
use crate::verbs::copy::{Copied, copy_store, warn_of_leased_keys};
use crate::verbs::keys::tables::{Table, TableRows};

pub(crate) fn run(global: &Global, arguments: &ExportArgs) -> Result<()> {
    if arguments.skip_damaged && matches!(global.address()?, Address::Bucket(_)) {
        // A scan of a bucket cannot continue after a damaged block. For a bucket this call always fails, and
        // it is here only for its message.
        Session::of(global)?.check_directory("--skip-damaged")?;
    }
    if arguments.all_namespaces && global.namespace().is_some() {
        return Err(Failure::Usage("--all-namespaces and --namespace cannot be used together".to_owned()));
    }
    if let address @ (Address::Cluster(_) | Address::Bucket(_)) = Address::resolve(&arguments.path)? {
        check_options(arguments, None)?;
        // `--namespace` selects only the source.
        let target = Session { namespace: None, ..Session::new(global, address) };
        // A copy needs no `Table`, because `export` has limited `place` to the keys of that table.
        return export(global, arguments, |place, _| {
            let Copied { entries, bytes, namespaces, .. } =
                copy_store(place, &target, takes_namespaces(place, arguments), arguments.force)?;
            Ok(Exported { entries, bytes, namespaces, damaged: 0 })
        });
    }
    check_compression(arguments)?;
    let format = select_format(arguments)?;
    check_options(arguments, Some(format))?;
    export(global, arguments, |place, table| write_files(place, table, format, arguments))
}

/// The namespaces belong to an export unless the user has chosen a part of the store.
fn takes_namespaces(place: &Place, arguments: &ExportArgs) -> bool {
    let is_whole = place.name().is_empty() && place.range == KeyRange::ALL;
    arguments.all_namespaces || (is_whole && !arguments.no_namespaces)
}

/// Writes `place`, or its `table`, as rows or as a directory tree.
fn write_files(
    place: &Place,
    table: Option<Table>,
    format: Format,
    arguments: &ExportArgs,
) -> Result<Exported> {
    let dialect = Dialect {
        escaped: arguments.escaped,
        exact: arguments.exact,
        header: arguments.no_header.then_some(false),
        marks_formulas: arguments.formulas_as_text,
        ..Dialect::default()
    };
    let writer = (format != Format::Dir).then(|| Writer::new(format, dialect));
    let table = table.map(|table| TableRows::of(place, table)).transpose()?;
    let progress = Progress::new("exporting", None);
    let result = Contents::of(place, takes_namespaces(place, arguments), arguments, &progress).and_then(
        |mut contents| {
            survey(&contents, format, writer.as_ref(), table.as_ref())?;
            if !format.is_json() {
                // The survey has accepted no namespace but that of the tokens.
                contents.parts.truncate(1);
            }
            let exported = match writer {
                Some(writer) => write_rows(&contents, writer, table.as_ref())?,
                None => unpack(&contents)?,
            };
            Ok((Exported { damaged: exported.damaged + contents.damaged, ..exported }, contents))
        },
    );
    progress.clear();
    let (exported, contents) = result?;
    warn_of_leased_keys(&contents.parts[0].leased);
    note_options_of_import(arguments, format, table.as_ref());
    Ok(exported)
}

/// Names the options with which `import` restores an export, if it needs any.
fn note_options_of_import(arguments: &ExportArgs, format: Format, table: Option<&TableRows>) {
    let options = [
        ("--all", arguments.all),
        ("--escaped", arguments.escaped),
        ("--exact", arguments.exact),
        ("--formulas-as-text", arguments.formulas_as_text),
        (
            "--no-header",
            arguments.no_header || (format == Format::Tsv && (arguments.escaped || arguments.exact)),
        ),
        ("--separator ,", arguments.no_header),
    ];
    let options = String::from_iter(
        options.iter().filter(|(_, is_needed)| *is_needed).map(|(option, _)| format!(" {option}")),
    );
    match (table, &arguments.table) {
        _ if arguments.drop_keys => {}
        (Some(table), Some(name)) => warn(&format!("{}{options}", table.import_note(name))),
        _ if options.is_empty() => {}
        _ => warn(&format!("import these rows with{options}")),
    }
}

/// Runs `write` on one view, which is limited to the selected keys. `write` also gets the table of `--table`,
/// if there is one. Then reports the result.
fn export(
    global: &Global,
    arguments: &ExportArgs,
    write: impl FnOnce(&Place, Option<Table>) -> Result<Exported>,
) -> Result<()> {
    interrupt::watch()?;
    let begun = Instant::now();
    let range = arguments.selection.range(global)?;
    let as_of = AsOf { at: arguments.selection.at };
    let (exported, sequence) = session::read(global, arguments.reading, as_of, |place| {
        let sequence = place.held()?.sequence();
        let table = arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()?;
        // With `--table`, the prefix and the bounds are typed keys of that table.
        let Selection { prefix, from_key, to_key, .. } = &arguments.selection;
        let range = match &table {
            Some(table) => table.range(prefix.as_deref(), from_key.as_deref(), to_key.as_deref())?,
            None => range,
        };
        Ok((write(&place.selected(range, &arguments.selection), table)?, sequence))
    })?;

    // If the rows go to standard output, nothing else may be written there.
    if !is_standard_output(&arguments.path) {
        report(global, arguments, &exported, sequence, begun.elapsed())?;
    }
    if exported.damaged > 0 {
        let entries = human::counted(exported.damaged, "damaged entry", "damaged entries");
        return Err(Failure::Damage(format!("{entries} left out; the rest is exported")));
    }
    Ok(())
}

/// Prints the summary, as a line or as JSON. `sequence` is the commit of the view.
fn report(
    global: &Global,
    arguments: &ExportArgs,
    exported: &Exported,
    sequence: u64,
    time: Duration,
) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        let mut object = Map::new();
        object.insert("exported".to_owned(), exported.entries.into());
        object.insert("bytes".to_owned(), exported.bytes.into());
        object.insert("seconds".to_owned(), json!(time.as_secs_f64()));
        object.insert("sequence".to_owned(), sequence.into());
        object.insert("damaged".to_owned(), exported.damaged.into());
        object.insert("namespaces".to_owned(), exported.namespaces.into());
        insert_bytes(&mut object, "path", arguments.path.as_os_str().as_encoded_bytes());
        output.json(&object.into())?;
    } else {
        output.line(&summary(exported, time, &arguments.path))?;
    }
    output.finish()
}

/// Refuses a path that promises a compressor other than gzip. With `--format`, it only warns.
fn check_compression(arguments: &ExportArgs) -> Result<()> {
    let Some(extension) = other_compression(&arguments.path) else { return Ok(()) };
    // A directory may have any name.
    if arguments.format == Some(Format::Dir) || arguments.path.is_dir() {
        return Ok(());
    }
    let path = arguments.path.display();
    let advice = format!(
        "export writes .gz, but not .{extension}; pipe `export - --format FORMAT` into the compressor"
    );
    if arguments.format.is_none() {
        return Err(Failure::Usage(format!("cannot export to {path}: {advice}")));
    }
    // A refusal would break the scripts that rely on such a file, for example as their backup.
    warn(&format!("{path} will not be compressed: {advice}"));
    Ok(())
}

/// The format that `--format` names, or else the format that the path suggests.
fn select_format(arguments: &ExportArgs) -> Result<Format> {
    let is_stdout = is_standard_output(&arguments.path);
    let format = match arguments.format {
        Some(Format::Dir) if is_stdout => {
            return Err(Failure::Usage(
                "a directory cannot be written to standard output; name its path".to_owned(),
            ));
        }
        Some(format @ (Format::SimdRDrive | Format::Consul | Format::Etcd)) => {
            return Err(Failure::Usage(format!("{} is a format of import, not of export", format.name())));
        }
        Some(format) => format,
        None if is_stdout => {
            let text = "standard output has no file extension; name the output format with --format";
            return Err(Failure::Usage(text.to_owned()));
        }
        None => infer_format(&arguments.path)?,
    };
    Ok(format)
}

/// The format that the extension of `path` suggests. A path that does not look like a file means a directory.
fn infer_format(path: &Path) -> Result<Format> {
    if let Some(format) = Format::of_extension(path) {
        return Ok(format);
    }
    if is_unsupported_file(path) {
        let path = path.display();
        return Err(Failure::Usage(format!(
            "cannot infer the format of {path}: --format lines, tsv, csv, jsonl or json writes a file, \
             --format dir a directory of that name"
        )));
    }
    Ok(Format::Dir)
}

/// Refuses the options that do not apply to `format`. `None` stands for a URL.
fn check_options(arguments: &ExportArgs, format: Option<Format>) -> Result<()> {
    use Format::{Csv, Dir, Json, Jsonl, Lines, Tsv};

    let files = &[Dir, Lines, Tsv, Csv, Jsonl, Json][..];
    let rules = [
        ("--format", arguments.format.is_some(), files),
        ("--all", arguments.all, &[Dir]),
        ("--escaped", arguments.escaped, &[Lines, Tsv, Csv]),
        ("--exact", arguments.exact, &[Lines, Tsv, Csv]),
        ("--no-header", arguments.no_header, &[Csv]),
        ("--drop-keys", arguments.drop_keys, &[Lines]),
        ("--formulas-as-text", arguments.formulas_as_text, &[Tsv, Csv]),
        ("--skip-damaged", arguments.skip_damaged, files),
        ("--skip-expiring", arguments.skip_expiring, files),
        ("--skip-hashed", arguments.skip_hashed, files),
        // A URL takes these two.
        ("--table", arguments.table.is_some() && format.is_some(), &[Lines, Tsv, Csv, Jsonl, Json]),
        ("--all-namespaces", arguments.all_namespaces && format.is_some(), &[Jsonl, Json]),
    ];
    Format::check_options(format, "output", &rules)
}

/// Whether `path` has the extension of an unsupported file type. The user then does not expect a directory.
fn is_unsupported_file(path: &Path) -> bool {
    const EXTENSIONS: [&str; 25] = [
        "avro", "bin", "bson", "cbor", "dat", "db", "gz", "gzip", "htm", "html", "ini", "log", "md", "ods",
        "parquet", "pdf", "sql", "sqlite", "tar", "toml", "xls", "xlsx", "xml", "yaml", "yml",
    ];
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    !path.is_dir() && EXTENSIONS.iter().any(|unsupported| extension.eq_ignore_ascii_case(unsupported))
}

pub(super) fn is_standard_output(path: &Path) -> bool {
    ["-", "/dev/stdout"].iter().any(|name| path == Path::new(name))
}

fn summary(exported: &Exported, time: Duration, path: &Path) -> String {
    let namespaces = match exported.namespaces {
        0 => String::new(),
        number => format!(" with {}", human::counted(number, "namespace", "namespaces")),
    };
    format!(
        "exported {} ({}){namespaces} to {} in {}: {} entries/s, {}/s",
        human::counted(exported.entries, "entry", "entries"),
        human::bytes(exported.bytes),
        path.display(),
        human::duration(time),
        human::count(human::per_second(exported.entries, time)),
        human::bytes(human::per_second(exported.bytes, time)),
    )
}
