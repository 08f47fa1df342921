//! The behaviour beyond the five traits.
//!
//! The rules of `reads` run first, before any commit can change the state. The others work in a namespace of their own.

mod commits;
mod counters;
mod cursors;
mod drops;
mod plain_ranges;
mod reads;
mod streams;
mod table_counters;
mod table_cursors;
mod tables;
mod transactions;
mod views;
mod watches;

use pentad_any::{Batch, Bytes, Database, ErrorKind, KeyRange, Outcome, Result, WatchFilter};

use crate::state::{Case, PREFIX};

macro_rules! rules {
    ($($rule:path,)*) => { &[$((stringify!($rule), $rule),)*] };
}

type Rule = fn(&Case);

pub(crate) const ALL: &[(&str, Rule)] = rules![
    reads::the_newest_commit_is_readable,
    reads::gets_find_keys_and_hashes,
    reads::metadata_describes_the_entry,
    reads::ranges_run_from_both_ends,
    reads::pages_continue_from_their_tokens,
    reads::a_long_value_comes_in_pieces,
    reads::entries_are_listed_by_age,
    reads::the_batch_log_has_what_is_retained,
    transactions::the_first_commit_after_the_state_is_a_transaction,
    commits::the_end_of_the_log_only_grows,
    commits::conditions_guard_the_whole_batch,
    commits::a_condition_on_a_range_sees_every_change,
    commits::operations_report_what_they_did,
    commits::a_refused_batch_writes_nothing,
    commits::a_batch_of_client_api_is_one_commit,
    commits::overlapping_ranges_of_a_batch_delete_each_key_once,
    commits::one_batch_spans_namespaces,
    commits::f47_namespaces_do_not_nest,
    commits::f47_a_request_applies_once_or_is_refused,
    counters::an_increment_keeps_the_deadline,
    counters::an_increment_refuses_an_overflow,
    counters::any_put_can_keep_the_deadline,
    counters::a_transaction_reads_and_keeps_deadlines,
    counters::a_key_that_expires_under_a_lock_stays_expired,
    counters::a_transaction_can_replace_a_batch_of_increments,
    streams::an_aborted_stream_leaves_nothing,
    streams::a_stream_commits_with_its_transaction,
    streams::a_reader_seeks_in_one_version,
    cursors::random_moves_agree_with_a_sorted_list,
    cursors::a_commit_depends_on_the_rows_after_a_seek,
    views::a_snapshot_outlives_writes_and_prunes,
    views::a_snapshot_keeps_its_time,
    views::older_commits_are_read_or_refused,
    transactions::a_transaction_reads_its_own_writes,
    transactions::a_change_to_what_was_read_is_a_conflict,
    transactions::a_hot_key_loses_no_update,
    transactions::tables_share_a_transaction,
    tables::another_key_type_is_refused,
    tables::only_first_writers_of_one_key_type_pass,
    tables::an_error_shows_the_key_of_its_row,
    tables::f47_equal_floats_are_one_key,
    tables::tables_are_listed_dropped_and_given_another_type,
    tables::a_migration_runs_once,
    tables::a_loop_over_a_prefix_of_two_parts_writes_raw_values,
    table_counters::an_increment_writes_what_a_get_reads,
    table_counters::a_row_keeps_its_deadline,
    table_counters::a_refused_increment_changes_nothing,
    table_counters::fifty_rivals_lose_no_increment,
    plain_ranges::f47_listings_and_counts_leave_out_the_rows,
    plain_ranges::f47_deletes_spare_the_rows,
    plain_ranges::f47_a_commit_spares_its_own_new_table,
    plain_ranges::f47_a_transaction_spares_a_table_that_is_newer_than_its_view,
    plain_ranges::f47_a_plain_delete_makes_no_room_for_another_key_type,
    plain_ranges::f47_the_watch_of_a_prefix_leaves_out_the_rows,
    table_cursors::keys_decode_no_values,
    table_cursors::a_cursor_stays_within_its_table,
    table_cursors::a_commit_depends_on_keys_and_cursors,
    table_cursors::keys_and_cursors_check_the_key_type,
    watches::a_watch_has_old_commits_and_then_new_ones,
    watches::an_expiry_is_reported,
    watches::lost_commits_are_reported,
    drops::f31_snapshots_outlive_their_namespace,
    drops::f31_a_watch_fails_with_its_namespace,
    drops::f31_an_old_handle_follows_the_name_or_fails,
    drops::f47_a_watch_does_not_resume_across_a_drop,
];

impl Case {
    /// A new, empty namespace.
    fn fresh(&self, name: &str) -> Database {
        self.owner.open_namespace(name).unwrap();
        self.database.open_namespace(name).unwrap().traits()
    }

    /// All keys that the handle may use.
    fn all(&self) -> KeyRange {
        if self.prefix.is_empty() { KeyRange::ALL } else { KeyRange::prefix(self.prefix) }
    }

    fn filter(&self) -> WatchFilter {
        if self.prefix.is_empty() { WatchFilter::All } else { WatchFilter::prefix(self.prefix) }
    }
}

fn commit(store: &Database, fill: impl FnOnce(&mut Batch) -> &mut Batch) -> Result<Outcome> {
    let mut batch = Batch::new();
    fill(&mut batch);
    store.commit(batch)
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The rows as `key=value`, with spaces between them and without the prefix.
fn listed(rows: impl Iterator<Item = Result<(Bytes, Bytes)>>) -> String {
    let rows = rows.map(|row| row.map(|(key, value)| format!("{}={}", text(&key), text(&value))).unwrap());
    rows.collect::<Vec<_>>().join(" ").replace(PREFIX, "")
}

fn kind<T>(result: Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}
