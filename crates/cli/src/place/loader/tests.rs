//! Tests of the loader with a commit that fails.

use std::sync::Arc;

use pentad_engine::Store;
use pentad_keyspace::{At, Error, ErrorKind};
use pentad_local_backend::Directory;

use super::*;

/// The message of an import that fails after this many commits of ten entries.
fn said(commits: u64, is_outcome_unknown: bool) -> String {
    let directory = tempfile::tempdir().unwrap();
    let keyspace = Arc::new(Directory::new(Store::open(directory.path()).unwrap()));
    let place = Place::new(keyspace, String::new(), None, At::NOW);
    let mut loader = Loader::new(&place, 10, None);
    for line in 1..=10 * commits {
        loader.add(b"k", vec![0].into(), Expiry::Never, Position::Line(line)).unwrap();
    }
    loader.commit().unwrap();
    loader.batch_entries = 10;
    let failed = Error::new(ErrorKind::Unavailable, "no answer").with_unknown_outcome(is_outcome_unknown);
    let failure = loader.count(Err(failed));
    let message = loader.finish(failure).unwrap_err().to_string();
    message.strip_prefix("no answer\npentad: ").unwrap().to_owned()
}

/// An import once reported the entries of an unanswered commit to a cluster as missing, and users imported
/// them again.
#[test]
fn f19_entries_whose_commit_has_no_known_outcome_are_said_to_be_in_doubt() {
    assert_eq!(
        said(2, true),
        "20 entries are imported and durable, through line 20; 10 entries after that may be stored"
    );
    assert_eq!(
        said(2, false),
        "20 entries are imported and durable, through line 20; nothing after that was imported"
    );
    assert_eq!(said(0, true), "no entry is known to be durable; the first 10 entries may be stored");
    assert_eq!(said(0, false), "nothing was imported");
}
