//! `pentad export`: writes one view of a store to a file of rows, a directory tree, or another store.
//!
//! 1. [`run`] checks the options, and chooses the output. A URL names another store, which gets a copy. Any
//!    other path gets the format of `--format`, or the format that its extension suggests.
//! 2. `export` opens one view of the store, and passes it to `write_store` or `write_files`. Both return
//!    their counts and warnings as an `Unpacked`, whatever the format.
//! 3. `export` prints a summary, and warns of everything that the output lacks, such as deadlines, leases,
//!    the key types of tables, and other namespaces.
//!
//! The path `-` means standard output. With `--table`, the export covers only the rows of one typed table,
//! and a file gets their keys in typed form. Without it, such rows are ordinary entries with encoded keys.
//!
//! If `--skip-damaged` has left out entries, the command fails at the end, although the output is usable.

use std::path::Path;
use std::time::{Duration, Instant};

use pentad_keyspace::tables::CATALOG;
use pentad_keyspace::{Address, KeyRange, Namespaces, escape_key, wait};
use serde_json::{Map, json};

use super::unpack::{Policy, Unpacked, unpack};
use crate::args::{AsOf, ExportArgs, Global, Selection};
use crate::error::{Failure, Result};
use crate::formats::{Dialect, Format, Formulas, other_compression, writer};
use crate::place::Place;
use crate::place::session::{self, Session};
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::human;
use crate::text::json::insert_bytes;
use crate::verbs::copy::{Copied, copy_store, leased_keys_of, tables_of};
use crate::verbs::export::rows::{RowFormat, write_rows};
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
        // `--namespace` selects only the source.
        let target = Session { namespace: None, ..Session::new(global, address) };
        // A copy needs no `Table`, because `export` has limited `place` to the keys of that table.
        return export(global, arguments, |place, _| write_store(place, &target, arguments));
    }
    check_compression(arguments)?;
    let format = select_format(arguments)?;
    check_options(arguments, format)?;
    export(global, arguments, |place, table| write_files(place, table, format, arguments))
}

/// Writes `place`, or its `table`, as rows or as a directory tree.
fn write_files(
    place: &Place,
    table: Option<Table>,
    format: Format,
    arguments: &ExportArgs,
) -> Result<Unpacked> {
    let dialect = dialect_of(arguments, format);
    let policy = Policy { force: arguments.force, skip_damaged: arguments.skip_damaged };
    let table = table.map(|table| TableRows::of(place, table)).transpose()?;
    let progress = Progress::new("exporting", None);
    let result = match writer(format, dialect) {
        Some(writer) => {
            let row_format = RowFormat { writer, format, dialect };
            write_rows(place, table.as_ref(), row_format, arguments, policy, &progress)
        }
        // The format `dir` has no rows. It writes one file for each entry.
        None => unpack(place, &arguments.path, policy, &progress),
    };
    progress.clear();

    let mut exported = result?;
    exported.warnings.extend(lost_leases(place));
    if table.is_none() {
        exported.warnings.extend(lost_types(place, arguments.all_namespaces));
    }
    if !arguments.drop_keys
        && let (Some(table), Some(name)) = (&table, &arguments.table)
    {
        exported.warnings.push(table.import_note(name));
    }
    Ok(exported)
}

/// The options of the format that the arguments select.
fn dialect_of(arguments: &ExportArgs, format: Format) -> Dialect {
    let marked_formulas =
        if arguments.formulas_as_text { Formulas::of(format, arguments.escaped) } else { None };
    Dialect {
        escaped: arguments.escaped,
        // `None` leaves the default, with which csv gets a header.
        header: arguments.no_header.then_some(false),
        drop_keys: arguments.drop_keys,
        marked_formulas,
        ..Dialect::EXACT
    }
}

/// A warning if some keys have a lease of etcd, because no file keeps leases.
fn lost_leases(place: &Place) -> Option<String> {
    // One key suffices as an example.
    let limit = 1;
    match place.held().and_then(|view| leased_keys_of(place, view, limit)) {
        Ok(leased) => leased.iter().next().map(|example| {
            format!(
                "keys with a lease of etcd, such as {}, would never expire after an import; `pentad backup` \
                 keeps the leases",
                escape_key(example)
            )
        }),
        // The file is complete, so the export has not failed.
        Err(failure) => Some(format!("cannot tell whether exported keys have a lease of etcd: {failure}")),
    }
}

/// A warning that names the tables whose rows are in the output without their key types.
fn lost_types(place: &Place, all_namespaces: bool) -> Option<String> {
    match tables_without_types(place, all_namespaces) {
        Ok(tables) if tables.is_empty() => None,
        Ok(tables) => Some(format!(
            "this export lacks the key types of its tables: {}; --table NAME writes typed rows, and \
             `pentad copy` or an export of everything with --all-namespaces keeps the types",
            human::first_names(&tables)
        )),
        Err(failure) => Some(format!("cannot tell whether exported rows belong to tables: {failure}")),
    }
}

/// The names of the tables that have rows in the export, unless the export includes their key types too.
fn tables_without_types(place: &Place, all_namespaces: bool) -> Result<Vec<String>> {
    let mut keyspace_names = vec![place.name().to_owned()];
    if all_namespaces {
        let namespaces = wait(place.namespaces(place.consistency()))?;
        // The catalog is the namespace that records the key types. An export of everything includes it.
        let has_catalog = namespaces.names.iter().any(|name| name == CATALOG);
        if place.range == KeyRange::ALL && has_catalog {
            return Ok(Vec::new());
        }
        keyspace_names.extend(namespaces.of_users().names);
    }
    let mut table_names = Vec::new();
    for keyspace_name in keyspace_names {
        let tables = tables_of(place.held()?, &keyspace_name, &place.range)?;
        table_names.extend(tables.into_iter().map(|table| table.name));
    }
    Ok(table_names)
}

/// Runs `write` on one view, which is limited to the selected keys. `write` also gets the table of `--table`,
/// if there is one. Then reports the result.
fn export(
    global: &Global,
    arguments: &ExportArgs,
    write: impl FnOnce(&Place, Option<Table>) -> Result<Unpacked>,
) -> Result<()> {
    interrupt::watch()?;
    let begun = Instant::now();
    let range = arguments.selection.range(global)?;
    let as_of = AsOf { at: arguments.selection.at };
    let (exported, sequence, omitted) = session::read(global, arguments.reading, as_of, |place| {
        let sequence = place.held()?.sequence();
        let table = arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()?;
        // With `--table`, the prefix and the bounds are typed keys of that table.
        let Selection { prefix, from_key, to_key, .. } = &arguments.selection;
        let range = match &table {
            Some(table) => table.range(prefix.as_deref(), from_key.as_deref(), to_key.as_deref())?,
            None => range,
        };
        let exported = write(&place.limited_to(range), table)?;
        let omitted = omitted_namespaces(global, arguments, place)?;
        Ok((exported, sequence, omitted))
    })?;

    // If the rows go to standard output, nothing else may be written there.
    if !is_standard_output(&arguments.path) {
        report(global, arguments, &exported, sequence, begun.elapsed())?;
    }
    for warning in &exported.warnings {
        warn(warning);
    }
    warn_of_losses(&exported);
    warn_of_omitted_namespaces(&omitted);
    match exported.damaged {
        0 => Ok(()),
        entries => {
            let entries = human::counted(entries, "damaged entry", "damaged entries");
            Err(Failure::Damage(format!("{entries} left out; the rest is exported")))
        }
    }
}

/// The namespaces that the user may expect in the output, and that it lacks. There are none if the user has
/// chosen a namespace, all namespaces, or a table.
fn omitted_namespaces(global: &Global, arguments: &ExportArgs, place: &Place) -> Result<Namespaces> {
    let has_chosen = global.namespace().is_some() || arguments.all_namespaces || arguments.table.is_some();
    if has_chosen {
        return Ok(Namespaces::default());
    }
    Ok(wait(place.namespaces(place.consistency()))?.of_users())
}

/// Warns of the data that no option of `import` restores.
fn warn_of_losses(exported: &Unpacked) {
    if exported.lost_deadlines > 0 {
        warn(&format!(
            "{} lost the time to live and would never expire after an import; jsonl and json keep it",
            human::counted(exported.lost_deadlines, "entry", "entries")
        ));
    }
    if exported.unnamed > 0 {
        warn(&format!(
            "{} stored by hash only cannot be exported without a key; `pentad backup` includes everything",
            human::counted(exported.unnamed, "entry", "entries")
        ));
    }
}

fn warn_of_omitted_namespaces(omitted: &Namespaces) {
    if !omitted.names.is_empty() {
        warn(&format!(
            "{} not in this export: {}; --all-namespaces writes all to jsonl, and \
             --namespace NAME exports one",
            human::counted(omitted.names.len() as u64, "namespace is", "namespaces are"),
            human::first_names(&omitted.names)
        ));
    }
    // Damage may hide further namespaces.
    if let Some(fault) = &omitted.fault {
        warn(&format!("namespaces may be missing from this export: {fault}"));
    }
}

/// Prints the summary, as a line or as JSON. `sequence` is the commit of the view.
fn report(
    global: &Global,
    arguments: &ExportArgs,
    exported: &Unpacked,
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
        Some(Format::SimdRDrive) => {
            return Err(Failure::Usage("simd-r-drive is a format of import, not of export".to_owned()));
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

/// Refuses the options that do not apply to `format`.
fn check_options(arguments: &ExportArgs, format: Format) -> Result<()> {
    let unfit = |option: &str, formats: &str| {
        let name = format.name();
        Err(Failure::Usage(format!("{option} is for {formats}, and the output is {name}")))
    };
    if arguments.escaped && !format.can_be_escaped() {
        return unfit("--escaped", "lines, tsv and csv");
    }
    if arguments.table.is_some() && format == Format::Dir {
        return unfit("--table", "rows");
    }
    if arguments.no_header && format != Format::Csv {
        return unfit("--no-header", "csv");
    }
    if arguments.drop_keys && format != Format::Lines {
        return unfit("--drop-keys", "lines");
    }
    if arguments.formulas_as_text && Formulas::of(format, arguments.escaped).is_none() {
        return unfit("--formulas-as-text", "tsv and csv");
    }
    if arguments.all_namespaces && !matches!(format, Format::Jsonl | Format::Json) {
        return unfit("--all-namespaces", "jsonl and json");
    }
    Ok(())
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
    path == Path::new("-")
}

/// Copies the entries into another store.
fn write_store(place: &Place, target: &Session<'_>, arguments: &ExportArgs) -> Result<Unpacked> {
    let has_format_option = arguments.format.is_some()
        || arguments.escaped
        || arguments.no_header
        || arguments.drop_keys
        || arguments.formulas_as_text;
    if has_format_option {
        return Err(Failure::Usage("a URL names a store, so format options do not apply".to_owned()));
    }
    if arguments.skip_damaged {
        return Err(Failure::Usage("--skip-damaged is not available for an export to a URL".to_owned()));
    }
    let Copied { entries, bytes, namespaces, .. } =
        copy_store(place, target, arguments.all_namespaces, arguments.force)?;
    Ok(Unpacked { entries, bytes, namespaces, ..Unpacked::default() })
}

fn summary(exported: &Unpacked, time: Duration, path: &Path) -> String {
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
