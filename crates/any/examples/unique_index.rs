//! Users with unique addresses. A row and its index change in one transaction, so they always agree.

use pentad_any::{Result, Store, TableDefinition};

const EMAILS: TableDefinition<u64, String> = TableDefinition::new("emails");
const BY_EMAIL: TableDefinition<&str, u64> = TableDefinition::new("by email");

/// Gives `user` the address `email`, and frees the former address. Returns `false` if another user has `email`.
fn set_email(store: &Store, user: u64, email: &str) -> Result<bool> {
    // The index compares bytes, so each address needs a single spelling.
    let email = email.to_lowercase();
    store.transact(|transaction| {
        if let Some(owner) = transaction.table(BY_EMAIL).get(&email)? {
            return Ok(owner == user);
        }
        if let Some(former) = transaction.table(EMAILS).get(user)? {
            transaction.table(BY_EMAIL).delete(&former);
        }
        transaction.table(EMAILS).put(user, &email)?;
        transaction.table(BY_EMAIL).put(&email, user)?;
        Ok(true)
    })
}

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let store = Store::open(directory.path().join("users.pentad"))?;

    assert!(set_email(&store, 1, "ada@example.org")?);
    assert!(!set_email(&store, 2, "Ada@example.org")?, "the address is taken");
    assert!(set_email(&store, 1, "lovelace@example.org")?);
    assert!(set_email(&store, 2, "ada@example.org")?, "the address is free again");

    for row in store.table(BY_EMAIL).iter() {
        let (email, user) = row?;
        println!("{email} belongs to user {user}");
        assert_eq!(store.table(EMAILS).get(user)?, Some(email));
    }
    assert_eq!(store.table(BY_EMAIL).count(..)?, 2);
    Ok(store.close()?)
}
