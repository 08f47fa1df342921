//! A token for a prefix can do everything within it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use pentad_any::ErrorKind;
use pentad_testkit::skip;

use crate::combinations::command;
use crate::rules;
use crate::setup::Setup;
use crate::site::{Place, Site};
use crate::state::{Case, PREFIX, State};

/// These rules read by hash or by age, or lock a whole namespace. No prefix covers that.
const DENIED: [&str; 5] = [
    "reads::gets_find_keys_and_hashes",
    "reads::entries_are_listed_by_age",
    "reads::the_batch_log_has_what_is_retained",
    "counters::a_transaction_reads_and_keeps_deadlines",
    "counters::a_key_that_expires_under_a_lock_stays_expired",
];

#[test]
fn f24_the_rules_hold_with_a_token_for_a_prefix() {
    if !command::path().exists() {
        return skip(
            "f24_the_rules_hold_with_a_token_for_a_prefix",
            "needs the command; run `cargo xtask test --all`",
        );
    }
    let directory = tempfile::tempdir().unwrap();
    let setup = Setup { certs: Some(command::make_certs(directory.path())), ..Setup::default() };
    for place in [Place::ServedDirectory, Place::Client] {
        let mut site = Site::with_setup(place, setup.clone());
        let database = command::open_limited(&site, PREFIX);
        let case = Case { database, prefix: PREFIX, ..State::New.enter(&mut site) };
        let mut denied = Vec::new();
        for (name, rule) in rules::ALL {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| rule(&case))) {
                let is_denial =
                    panic.downcast_ref::<String>().is_some_and(|it| it.contains("PermissionDenied"));
                denied.push((*name, is_denial));
            }
        }
        assert_eq!(denied, DENIED.map(|name| (name, true)));

        let store = case.database.into_store();
        let refusal = store.begin_write().map(drop).unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::PermissionDenied);
        assert!(refusal.to_string().contains("`begin_write` locks whole namespaces"), "{refusal}");
        crate::cursors::check_history(&store, "t/cursors/", 1, 5);
    }
}
