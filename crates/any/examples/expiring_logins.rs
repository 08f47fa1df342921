//! Logins that end after an idle time. The store hides and removes expired rows, so no task has to clean up.

use std::time::Duration;

use pentad_any::{Result, Store, TableDefinition};
use uuid::Uuid;

/// The user of each token. The tokens are secrets, so protect the store's files and backups.
const LOGINS: TableDefinition<Uuid, String> = TableDefinition::new("logins");
const IDLE_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// Returns a token that nobody can guess.
fn log_in(store: &Store, user: &str, idle_time_max: Duration) -> Result<Uuid> {
    let token = Uuid::new_v4(); // 122 random bits from the operating system
    store.table(LOGINS).put_expiring(token, user.to_owned(), idle_time_max)?;
    Ok(token)
}

/// Returns the user of `token`, and renews the login.
fn authenticate(store: &Store, token: Uuid) -> Result<Option<String>> {
    let logins = store.table(LOGINS);
    let Some(user) = logins.get(token)? else { return Ok(None) };
    // Unlike a put, this cannot bring back a login that has ended since the get.
    let is_active = logins.set_expiry(token, IDLE_TIME_MAX)?;
    Ok(is_active.then_some(user))
}

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let store = Store::open(directory.path().join("logins.pentad"))?;
    let ada = log_in(&store, "Ada", IDLE_TIME_MAX)?;
    let bob = log_in(&store, "Bob", Duration::from_millis(10))?;

    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(authenticate(&store, ada)?.as_deref(), Some("Ada"));
    assert_eq!(authenticate(&store, bob)?, None);
    println!("Ada is still logged in, and Bob's login has expired");

    store.table(LOGINS).delete(ada)?; // Ada logs out
    assert_eq!(authenticate(&store, ada)?, None);
    Ok(store.close()?)
}
