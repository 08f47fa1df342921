//! The steps of an export: select the format, write one view, report.

use std::path::Path;
use std::time::{Duration, Instant};

use pentad_keyspace::tables::CATALOG;
use pentad_keyspace::{Address, KeyRange, Namespaces, escape_key, wait};
use serde_json::{Map, json};

use crate::args::{AsOf, ExportArgs, Global, Selection};
use crate::error::{Failure, Result};
use crate::formats::dir::{Policy, Unpacked, unpack};
use crate::formats::{Dialect, Format, Formulas, other_compression, writer};
use crate::interrupt;
use crate::output::{Output, warn};
use crate::place::Place;
use crate::progress::Progress;
use crate::session::{self, Session};
use crate::text::human;
use crate::text::json::insert_bytes;
use crate::verbs::copy::{Copied, copy_store, leased_keys_of, tables_of};
use crate::verbs::export::rows::write_rows;
use crate::verbs::keys::tables::{Table, TableRows};

/// Writes all entries.
pub(crate) fn run(global: &Global, arguments: &ExportArgs) -> Result<()> {
    if arguments.skip_damaged && matches!(global.address()?, Address::Bucket(_)) {
        // A scan of such a store cannot continue after a damaged block.
        Session::of(global)?.check_directory("--skip-damaged")?;
    }
    if arguments.all_namespaces && global.namespace().is_some() {
        return Err(Failure::Usage("--all-namespaces and --namespace cannot be used together".to_owned()));
    }
    if let address @ (Address::Cluster(_) | Address::Bucket(_)) = Address::resolve(&arguments.path)? {
        let target = Session { namespace: None, ..Session::new(global, address) };
        return export(global, arguments, |place, _| write_store(place, &target, arguments));
    }
    check_compression(arguments)?;
    let format = select_format(arguments)?;
    check_options(arguments, format)?;
    let marked_formulas =
        if arguments.formulas_as_text { Formulas::of(format, arguments.escaped) } else { None };
    let dialect = Dialect {
        escaped: arguments.escaped,
        header: arguments.no_header.then_some(false),
        drop_keys: arguments.drop_keys,
        marked_formulas,
        ..Dialect::EXACT
    };
    let policy = Policy { force: arguments.force, skip_damaged: arguments.skip_damaged };
    export(global, arguments, |place, table| {
        let table = table.map(|table| TableRows::of(place, table)).transpose()?;
        let progress = Progress::new("exporting", None);
        let exported = match writer(format, dialect) {
            None => unpack(place, &arguments.path, policy, &progress),
            Some(rows) => {
                write_rows(place, table.as_ref(), rows, (format, dialect), arguments, policy, &progress)
            }
        };
        progress.clear();
        let mut exported = exported?;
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
    })
}

/// Warns of the keys that have a lease of etcd, because no file keeps it.
fn lost_leases(place: &Place) -> Option<String> {
    match place.held().and_then(|view| leased_keys_of(place, view, 1)) {
        Ok(leased) => leased.iter().next().map(|example| {
            format!(
                "keys with a lease of etcd, such as {}, would never expire after an import; `pentad backup` keeps \
                 the leases",
                escape_key(example)
            )
        }),
        // The file is complete, so the export has not failed.
        Err(failure) => Some(format!("cannot tell whether exported keys have a lease of etcd: {failure}")),
    }
}

/// Names the tables whose rows are in the file without their key types.
fn lost_types(place: &Place, has_namespaces: bool) -> Option<String> {
    let tables = || {
        let mut names = vec![place.name().to_owned()];
        if has_namespaces {
            let all = wait(place.namespaces(place.consistency()))?;
            if place.range == KeyRange::ALL && all.names.iter().any(|name| name == CATALOG) {
                return Ok(Vec::new());
            }
            names.extend(all.of_users().names);
        }
        let mut tables = Vec::new();
        for name in names {
            tables.extend(tables_of(place.held()?, &name, &place.range)?.into_iter().map(|table| table.name));
        }
        Ok::<_, Failure>(tables)
    };
    match tables() {
        Ok(tables) if tables.is_empty() => None,
        Ok(tables) => Some(format!(
            "this export lacks the key types of its tables: {}; --table NAME writes typed rows, and `pentad copy` or \
             an export of everything with --all-namespaces keeps the types",
            human::first_names(&tables)
        )),
        Err(failure) => Some(format!("cannot tell whether exported rows belong to tables: {failure}")),
    }
}

/// Runs `write` on one view, and reports the result.
fn export(
    global: &Global,
    arguments: &ExportArgs,
    write: impl FnOnce(&Place, Option<Table>) -> Result<Unpacked>,
) -> Result<()> {
    interrupt::watch()?;
    let begun = Instant::now();
    let range = arguments.selection.range(global)?;
    let (exported, sequence, Namespaces { names: others, fault }) =
        session::read(global, arguments.reading, AsOf { at: arguments.selection.at }, |place| {
            let sequence = place.held()?.sequence();
            let table = arguments.table.as_deref().map(|name| Table::open(place, name)).transpose()?;
            let Selection { prefix, from_key, to_key, .. } = &arguments.selection;
            let range = match &table {
                Some(table) => table.range(prefix.as_deref(), from_key.as_deref(), to_key.as_deref())?,
                None => range,
            };
            let exported = write(&place.limited_to(range), table)?;
            let omits_others =
                global.namespace().is_none() && !arguments.all_namespaces && arguments.table.is_none();
            let others = if omits_others {
                wait(place.namespaces(place.consistency()))?.of_users()
            } else {
                Namespaces::default()
            };
            Ok((exported, sequence, others))
        })?;
    // If the rows go to standard output, nothing else may be written there.
    if !is_standard(&arguments.path) {
        report(global, arguments, &exported, sequence, begun.elapsed())?;
    }
    let unknown = fault.map(|fault| format!("namespaces may be missing from this export: {fault}"));
    let notes = exported.warnings.iter().cloned().chain(losses(&exported));
    for note in notes.chain(namespaces_left_out(&others)).chain(unknown) {
        warn(&note);
    }
    match exported.damaged {
        0 => Ok(()),
        entries => {
            let entries = human::counted(entries, "damaged entry", "damaged entries");
            Err(Failure::Damage(format!("{entries} left out; the rest is exported")))
        }
    }
}

/// Names the data that no option of `import` restores.
fn losses(exported: &Unpacked) -> impl Iterator<Item = String> {
    [
        (
            exported.lost_deadlines,
            "lost the time to live and would never expire after an import; jsonl and json keep it",
        ),
        (
            exported.unnamed,
            "stored by hash only cannot be exported without a key; `pentad backup` includes everything",
        ),
    ]
    .into_iter()
    .filter(|(entries, _)| *entries > 0)
    .map(|(entries, loss)| format!("{} {loss}", human::counted(entries, "entry", "entries")))
}

/// Names the namespaces that are missing from an export of the main keyspace.
fn namespaces_left_out(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| {
        format!(
            "{} not in this export: {}; --all-namespaces writes all to jsonl, and --namespace NAME exports one",
            human::counted(names.len() as u64, "namespace is", "namespaces are"),
            human::first_names(names)
        )
    })
}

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
    if let Some(extension) = other_compression(&arguments.path)
        && arguments.format != Some(Format::Dir)
        && !arguments.path.is_dir()
    {
        let path = arguments.path.display();
        let advice = format!(
            "export writes .gz, but not .{extension}; pipe `export - --format FORMAT` into the compressor"
        );
        if arguments.format.is_none() {
            return Err(Failure::Usage(format!("cannot export to {path}: {advice}")));
        }
        // Existing scripts rely on such a file, for example as their backup.
        warn(&format!("{path} will not be compressed: {advice}"));
    }
    Ok(())
}

/// The format that `--format` names, or else the format that the path suggests.
fn select_format(arguments: &ExportArgs) -> Result<Format> {
    let standard = is_standard(&arguments.path);
    let format = match arguments.format {
        Some(Format::Dir) if standard => {
            return Err(Failure::Usage(
                "a directory cannot be written to standard output; name its path".to_owned(),
            ));
        }
        Some(Format::SimdRDrive) => {
            return Err(Failure::Usage("simd-r-drive is a format of import, not of export".to_owned()));
        }
        Some(format) => format,
        None if standard => {
            let text = "standard output has no file extension; name the output format with --format";
            return Err(Failure::Usage(text.to_owned()));
        }
        None => match Format::of_extension(&arguments.path) {
            Some(format) => format,
            None if is_other_file(&arguments.path) => {
                let path = arguments.path.display();
                return Err(Failure::Usage(format!(
                    "cannot infer the format of {path}: --format lines, tsv, csv, jsonl or json writes a \
                     file, --format dir a directory of that name"
                )));
            }
            None => Format::Dir,
        },
    };
    Ok(format)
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
fn is_other_file(path: &Path) -> bool {
    const EXTENSIONS: [&str; 25] = [
        "avro", "bin", "bson", "cbor", "dat", "db", "gz", "gzip", "htm", "html", "ini", "log", "md", "ods",
        "parquet", "pdf", "sql", "sqlite", "tar", "toml", "xls", "xlsx", "xml", "yaml", "yml",
    ];
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    !path.is_dir() && EXTENSIONS.iter().any(|other| extension.eq_ignore_ascii_case(other))
}

pub(super) fn is_standard(path: &Path) -> bool {
    path == Path::new("-")
}

/// Copies the entries into another store.
fn write_store(place: &Place, target: &Session<'_>, arguments: &ExportArgs) -> Result<Unpacked> {
    let ExportArgs {
        format: None,
        escaped: false,
        no_header: false,
        drop_keys: false,
        formulas_as_text: false,
        ..
    } = arguments
    else {
        return Err(Failure::Usage("a URL names a store, so format options do not apply".to_owned()));
    };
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
