//! The safeguards of a range delete: a question before everything goes, and the command that undoes it.
//!
//! Invariants: no store is open while a question waits. The undo writes only the deleted keys, in their own
//! namespace. A failure to find it never fails the delete, which a script would then repeat.

use std::ffi::OsString;
use std::ops::Bound;
use std::path::Path;

use pentad_engine::Store;
use pentad_keyspace::{Address, At, Bytes, ErrorKind, KeyRange, Lookup, Outcome, Scan, escape_key, wait};

use crate::args::Global;
use crate::error::{Failure, Result};
use crate::output::{program, shell_key, shell_name, shell_option, warn};
use crate::place::Place;
use crate::session::{self, Access};
use crate::terminal;
use crate::text::escape::escape;

/// On a terminal, asks before a delete that `takes_all` keys of the keyspace, or of `table`.
pub(super) fn confirm(
    global: &Global,
    table: Option<&str>,
    takes_all: impl FnOnce(&Place) -> Result<bool>,
) -> Result<()> {
    if !terminal::can_ask() {
        return Ok(());
    }
    let question = session::open(global, Access::Read, |place| {
        let mut question = "delete every key".to_owned();
        for (kind, name) in [("table", table), ("namespace", global.namespace())] {
            question.extend(name.map(|name| format!(" of the {kind} {}", escape_key(name.as_bytes()))));
        }
        question += &format!(" in {}?", escape(place.shown.as_bytes()));
        if !place.capabilities().history {
            question += " This cannot be undone.";
        }
        Ok(takes_all(place)?.then_some(question))
    });
    match question {
        Ok(Some(question)) if !terminal::confirm(&question)? => {
            Err(Failure::Unmet("nothing was deleted; --yes skips the question".to_owned()))
        }
        // There is nothing to lose. The verb itself reports the missing place, or creates it.
        Err(failure) if failure.is_missing() || matches!(failure, Failure::NoStore(_)) => Ok(()),
        other => other.map(drop),
    }
}

/// Whether `range` holds all present keys that begin with `start`. Only its bounds decide if the token may not look.
pub(super) fn holds_all(place: &Place, range: &KeyRange, start: &[u8]) -> Result<bool> {
    let all = KeyRange::prefix(start);
    for reverse in [false, true] {
        let rows = place.rows(Scan { reverse, limit: 1, ..Scan::keys(all.clone()) });
        match rows.and_then(|mut rows| Ok(rows.next().transpose()?)) {
            Ok(Some(row)) if range.holds(&row.key) => {}
            Ok(_) => return Ok(false),
            Err(failure) if failure.is_denied() || failure.is_damage() => return Ok(*range == all),
            Err(failure) => return Err(failure),
        }
    }
    Ok(true)
}

/// The way back from a commit that has deleted ranges.
pub(super) struct Undo {
    /// The commit before it.
    sequence: u64,
    ranges: Vec<KeyRange>,
    history: History,
}

/// The source of the older commits.
enum History {
    /// The close may still drop commits, so the store is asked afterwards.
    Directory(Store),
    /// The oldest readable commit, if the server reports it.
    Server(pentad_keyspace::Result<Option<u64>>),
    None,
}

impl Undo {
    /// `None` if the commit has deleted no range.
    pub(super) fn of(place: &Place, outcome: &Outcome, ranges: Vec<KeyRange>) -> Option<Self> {
        let sequence = outcome.sequence.filter(|_| outcome.deleted > 0)?.checked_sub(1)?;
        let key = first_key(ranges.first()?);
        let history = match &place.store {
            Some(store) => History::Directory(store.clone()),
            None if place.capabilities().history => History::Server(wait(async {
                // This fails if the token may only write.
                let read = async { place.view(At::NOW).await?.info(Lookup::Key(&key)).await };
                match read.await {
                    Ok(_) => Ok(place.status(place.consistency()).await?.oldest_view),
                    // The commit has dropped the namespace through which the server could be asked.
                    Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(None),
                    Err(error) => Err(error),
                }
            })),
            None => History::None,
        };
        Some(Self { sequence, ranges, history })
    }

    /// Prints the commands, or the reason that there are none. Call it after the store is closed.
    pub(super) fn report(self, global: &Global, namespace: Option<&str>) -> Result<()> {
        let oldest = match &self.history {
            History::Directory(store) => Ok(store.stats().oldest_on_disk.map(u64::from)),
            History::Server(oldest) => oldest.as_ref().copied(),
            History::None => {
                warn("only a backup can undo the delete: a bucket keeps no older commits");
                return Ok(());
            }
        };
        let sequence = self.sequence;
        let mut text = match oldest {
            Ok(Some(oldest)) if oldest > sequence => {
                warn(&format!("only a backup can undo the delete: commit {sequence} is no longer retained"));
                return Ok(());
            }
            Ok(_) => format!("to undo the delete while commit {sequence} is retained, run:"),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                "to undo the delete, run this with a token that may also read:".to_owned()
            }
            Err(error) => format!(
                "cannot tell whether commit {sequence} is retained ({error}); to undo the delete, try:"
            ),
        };
        for range in &self.ranges {
            text += "\n  ";
            text += &command(global, namespace, &format!("--at {sequence} {}", range_options(range)))?;
        }
        warn(&text);
        Ok(())
    }
}

fn first_key(range: &KeyRange) -> Bytes {
    match &range.start {
        Bound::Included(key) | Bound::Excluded(key) => key.clone(),
        Bound::Unbounded => Bytes::new(),
    }
}

/// The options of `copy` that select `range`.
fn range_options(range: &KeyRange) -> String {
    let first = first_key(range);
    let from = format!("--from-key {}", shell_key(&first));
    match &range.end {
        // This includes the entries without a key, which only the drop of a namespace deletes.
        _ if *range == KeyRange::ALL => "--prefix ''".to_owned(),
        Bound::Unbounded => from,
        Bound::Included(last) => format!("{from} --to-key {}", shell_key(last)),
        Bound::Excluded(_) if *range == KeyRange::prefix(&first) => format!("--prefix {}", shell_key(&first)),
        // The rest of a table.
        Bound::Excluded(end) => format!("--prefix {} {from}", shell_key(&first[..end.len()])),
    }
}

/// The command that copies `selection` back. It names the files of credentials, but never a token itself.
fn command(global: &Global, namespace: Option<&str>, selection: &str) -> Result<String> {
    let address = global.address()?;
    let place: OsString = match &address {
        Address::Directory(path) if path.as_os_str().as_encoded_bytes().starts_with(b"-") => {
            Path::new(".").join(path).into()
        }
        Address::Directory(path) => path.into(),
        Address::Cluster(endpoints) => format!("pentad://{}", endpoints.join(",")).into(),
        Address::Bucket(url) => url.into(),
    };
    let place = shell_name(&place);
    let mut words = vec![program()];
    words.extend(namespace.map(|name| shell_option("--namespace", name.as_ref())));
    words.extend(global.security.certs.as_ref().map(|path| shell_option("--certs", path.as_ref())));
    words.extend(global.security.token_file.as_ref().map(|path| shell_option("--token-file", path.as_ref())));
    let start = words.join(" ");
    if cfg!(windows) && matches!(address, Address::Directory(_)) {
        // On Windows a writer has a store to itself, so the rows pass through a file.
        let start = format!("{start} --store {place}");
        return Ok(format!("{start} export undo.jsonl {selection}; if ($?) {{ {start} import undo.jsonl }}"));
    }
    let scope = if namespace.is_none() { " --no-namespaces" } else { "" };
    Ok(format!("{start} copy {place} {place} {selection}{scope} --force"))
}
