//! `export`: writes one consistent view of a keyspace to files, rows, or a store in a bucket.

use std::path::Path;
use std::time::{Duration, Instant};

use pentad_engine::escape_key;
use serde_json::{Map, json};

use crate::args::{AsOf, ExportArgs, Global};
use crate::bucket::{self, url_of};
use crate::error::{Failure, Result};
use crate::formats::dir::{Policy, Unpacked, unpack};
use crate::formats::{Dialect, Entry, Format, ROW_VALUE_BYTES_MAX, WriteError, WriteRows, writer};
use crate::human;
use crate::interrupt;
use crate::json::insert_bytes;
use crate::loader::Loader;
use crate::output::{Output, warn};
use crate::place::{Listing, Look, Seen};
use crate::progress::Progress;
use crate::real_path::real_path;
use crate::session;
use crate::target::Target;
use crate::verbs::import::{Examples, copy};

/// The most entries in one commit to a bucket.
const BATCH_ROWS: u64 = 1_000;

/// Writes all entries.
pub(crate) fn run(global: &Global, arguments: &ExportArgs) -> Result<()> {
    if arguments.skip_damaged && global.bucket()?.is_some() {
        // A scan of such a store cannot continue after a damaged block.
        return Err(session::not_in_a_bucket("--skip-damaged"));
    }
    if let Some(url) = url_of(&arguments.path) {
        return export(global, arguments, |place| write_store(place, url, arguments));
    }
    let format = format(arguments)?;
    let dialect = Dialect {
        escaped: arguments.escaped,
        header: arguments.no_header.then_some(false),
        drop_keys: arguments.drop_keys,
        ..Dialect::EXACT
    };
    let policy = Policy { force: arguments.force, skip_damaged: arguments.skip_damaged };
    export(global, arguments, |place| {
        let progress = Progress::new("exporting", None);
        let exported = match writer(format, dialect) {
            None => unpack(place, &arguments.path, policy, &progress),
            Some(rows) => write_rows(place, rows, (format, dialect), &arguments.path, policy, &progress),
        };
        progress.clear();
        exported
    })
}

/// Runs `write` on one view, and reports the result.
fn export(
    global: &Global,
    arguments: &ExportArgs,
    write: impl FnOnce(&dyn Look) -> Result<Unpacked>,
) -> Result<()> {
    interrupt::watch()?;
    let begun = Instant::now();
    let (exported, sequence, others) = session::look(global, arguments.reading, AsOf::default(), |place| {
        place.pin()?;
        let exported = write(place)?;
        let others = if global.namespace().is_none() { place.namespaces()?.0 } else { Vec::new() };
        Ok((exported, place.sequence()?, others))
    })?;
    // If the rows go to standard output, nothing else may be written there.
    if !is_standard(&arguments.path) {
        report(global, arguments, &exported, sequence, begun.elapsed())?;
    }
    if exported.exact > 0 {
        let entries = human::counted(exported.exact, "entry comes", "entries come");
        warn(&format!(
            "{entries} back as written only with `import --exact`: they hold carriage returns, quotes or bytes that are no text"
        ));
    }
    if let Some(note) = namespaces_left_out(&others) {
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

/// Names the namespaces that are missing from an export of the store's own keyspace.
fn namespaces_left_out(names: &[String]) -> Option<String> {
    const NAMES_SHOWN: usize = 3;
    let mut shown: Vec<_> =
        names.iter().take(NAMES_SHOWN).map(|name| escape_key(name.as_bytes()).to_string()).collect();
    if names.len() > NAMES_SHOWN {
        shown.push("…".to_owned());
    }
    (!names.is_empty()).then(|| {
        format!(
            "{} not in this export: {}; --namespace NAME exports one, and `pentad backup` takes all",
            human::counted(names.len() as u64, "namespace is", "namespaces are"),
            shown.join(", ")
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
        insert_bytes(&mut object, "path", arguments.path.as_os_str().as_encoded_bytes());
        output.json(&object.into())?;
    } else {
        output.line(&summary(exported, time, &arguments.path))?;
    }
    output.finish()
}

fn format(arguments: &ExportArgs) -> Result<Format> {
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
            let text = "standard output has no extension to go by; name the form of the output with --format";
            return Err(Failure::Usage(text.to_owned()));
        }
        None => match Format::of_extension(&arguments.path) {
            Some(format) => format,
            None if is_other_file(&arguments.path) => {
                let path = arguments.path.display();
                return Err(Failure::Usage(format!(
                    "cannot tell the form of {path}: --format lines, tsv, csv, jsonl or json writes a file, --format dir a \
                     directory of that name"
                )));
            }
            None => Format::Dir,
        },
    };
    let unfit = |option: &str, formats: &str| {
        let name = format.name();
        Err(Failure::Usage(format!("{option} is for {formats}, and the output is {name}")))
    };
    if arguments.escaped && !format.can_be_escaped() {
        return unfit("--escaped", "lines, tsv and csv");
    }
    if arguments.no_header && format != Format::Csv {
        return unfit("--no-header", "csv");
    }
    if arguments.drop_keys && format != Format::Lines {
        return unfit("--drop-keys", "lines");
    }
    Ok(format)
}

/// Whether `path` has the extension of an unsupported file type. The user then does not expect a directory.
fn is_other_file(path: &Path) -> bool {
    const EXTENSIONS: [&str; 28] = [
        "7z", "avro", "bin", "bson", "bz2", "cbor", "dat", "db", "gz", "htm", "html", "ini", "log", "md",
        "ods", "parquet", "pdf", "sql", "sqlite", "tar", "tgz", "toml", "xls", "xlsx", "xml", "yaml", "yml",
        "zip",
    ];
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    !path.is_dir() && EXTENSIONS.iter().any(|other| extension.eq_ignore_ascii_case(other))
}

fn is_standard(path: &Path) -> bool {
    path == Path::new("-")
}

/// Copies the entries into the store at `url`.
fn write_store(place: &dyn Look, url: &str, arguments: &ExportArgs) -> Result<Unpacked> {
    let ExportArgs { format: None, escaped: false, no_header: false, drop_keys: false, .. } = arguments
    else {
        return Err(Failure::Usage("a URL names a store, which takes no options of formats".to_owned()));
    };
    if arguments.skip_damaged {
        return Err(session::not_in_a_bucket("--skip-damaged"));
    }
    // This check only reads, so a refused export does not shut out the writer of that store.
    if !arguments.force && bucket::has_entries(url)? {
        return Err(Failure::Refused(format!(
            "cannot export to {url}: it has entries already; name another prefix, or --force to add to them"
        )));
    }
    let loaded = bucket::alter(url, true, |into| {
        copy(place, into, Loader::new(into, BATCH_ROWS, None), &mut Examples::default())
    })?;
    Ok(Unpacked { entries: loaded.entries, bytes: loaded.bytes, ..Unpacked::default() })
}

fn write_rows(
    place: &dyn Look,
    mut rows: Box<dyn WriteRows>,
    (format, dialect): (Format, Dialect),
    path: &Path,
    policy: Policy,
    progress: &Progress,
) -> Result<Unpacked> {
    let mut target = if is_standard(path) {
        Target::standard()
    } else {
        if let Some(directory) = place.directory()
            && real_path(path)?.starts_with(real_path(directory)?)
        {
            return Err(Failure::Refused(format!(
                "cannot export to {}: it is inside the store",
                path.display()
            )));
        }
        Target::file(path, policy.force)?
    };
    let mut exported = Unpacked::default();
    let mut write = || -> Result<()> {
        rows.begin(target.stream()).map_err(|error| target.failure(error))?;
        // Only JSON can hold deadlines, and looking one up costs as much as the row itself. Without the
        // deadline, an import would bring back an expired entry for ever.
        let deadlines = matches!(format, Format::Jsonl | Format::Json);
        let listing = Listing { deadlines, ..Listing::all() };
        for row in place.rows(&listing)? {
            interrupt::check()?;
            let Seen { key, value, deadline } = match row {
                Ok(row) => row,
                // The rows after a damaged one still follow.
                Err(failure) => {
                    exported.leave_out(failure, policy, progress)?;
                    continue;
                }
            };
            if value.len() as u64 > ROW_VALUE_BYTES_MAX {
                let what = format!(
                    "its value has {} bytes, and rows end at {ROW_VALUE_BYTES_MAX}; use dir",
                    value.len()
                );
                return Err(refused(&key, format, &what));
            }
            let entry = Entry { key: &key, value: &value, deadline };
            match rows.write_row(entry, target.stream()) {
                Ok(()) => {}
                Err(WriteError::Io(error)) => return Err(target.failure(error)),
                Err(WriteError::Refused(what)) => return Err(refused(&key, format, &what)),
            }
            let bytes = (key.len() + value.len()) as u64;
            exported.entries += 1;
            exported.exact += u64::from(!dialect.escaped && needs_exact(format, &key, &value));
            exported.bytes += bytes;
            progress.add(bytes);
        }
        rows.end(target.stream()).map_err(|error| target.failure(error))
    };
    match write() {
        Ok(()) => {}
        Err(Failure::ClosedPipe) => return Err(Failure::ClosedPipe),
        Err(failure) => {
            let mut state = target.abandon(exported.entries);
            if failure.is_damage() {
                state.push_str("; --skip-damaged leaves out what is damaged and goes on");
            }
            return Err(failure.after(state));
        }
    }
    target.complete()?;
    Ok(exported)
}

/// Whether an import of `format` without `--exact` would change this entry.
fn needs_exact(format: Format, key: &[u8], value: &[u8]) -> bool {
    let is_text = |bytes: &[u8]| str::from_utf8(bytes).is_ok_and(|text| !text.starts_with('\u{feff}'));
    match format {
        Format::Tsv => value.ends_with(b"\r") || key.starts_with(b"\"") || !is_text(key) || !is_text(value),
        Format::Lines => value.ends_with(b"\r") || !is_text(value),
        _ => false,
    }
}

fn refused(key: &[u8], format: Format, what: &str) -> Failure {
    Failure::Refused(format!("{} cannot hold key {}: {what}", format.name(), escape_key(key)))
}

fn summary(exported: &Unpacked, time: Duration, path: &Path) -> String {
    format!(
        "exported {} ({}) to {} in {}: {} entries/s, {}/s",
        human::counted(exported.entries, "entry", "entries"),
        human::bytes(exported.bytes),
        path.display(),
        human::duration(time),
        human::count(human::per_second(exported.entries, time)),
        human::bytes(human::per_second(exported.bytes, time)),
    )
}
