//! Plain ranges around the table, whose name begins with their prefix.

use pentad_any::{Batch, KeyRange};

use super::data::{TABLE, USERS, rows};
use super::run::Run;

/// The name of the table, and the keys on both sides of its rows, begin with this.
const AROUND_TABLE: &str = "shop:u";

impl Run {
    /// Deletes the plain keys on both sides of the table, and puts one of them again.
    pub(super) fn delete_around_table(&self) {
        let mut batch = Batch::new();
        batch.put("shop:unit", "kg").put("shop:uv", "3").delete_prefix(AROUND_TABLE).put("shop:uv", "4");
        self.commit(batch);
        assert!(self.store().table(USERS).contains_key(1).unwrap(), "a plain delete has taken a row");
    }

    /// A plain range has all stored keys, except the rows.
    pub(super) fn check_plain_ranges(&self) {
        let store = self.store();
        let range = KeyRange::prefix(AROUND_TABLE);
        let stored_keys = rows(&self.model(), "", range.clone()).into_keys();
        let wanted = Vec::from_iter(stored_keys.filter(|key| !key.starts_with(TABLE.as_bytes())));
        let listed = Vec::from_iter(store.prefix(AROUND_TABLE).keys().map(Result::unwrap));
        assert_eq!(listed, wanted, "a plain range lists other keys");
        assert_eq!(store.count(range).unwrap(), wanted.len() as u64, "a plain range counts other keys");
    }
}
