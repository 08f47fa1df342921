//! Copies the entries of one store into another, for `import URL` and `export URL`.
//!
//! Invariant: the entries come from one view, in key order, with their deadlines. Long values are
//! streamed. After a failure, the message names the last durable key.

use pentad_engine::{Expiry, escape_key};

use super::report::Examples;
use super::run::stop;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::loader::{Loaded, Loader, Place};
use crate::place::{Alter, Look, Seen};
use crate::progress::Progress;

/// Copies all entries of `from` through `loader`, which writes to `into`, and makes them durable.
pub(crate) fn copy(
    from: &dyn Look,
    into: &dyn Alter,
    mut loader: Loader<'_>,
    examples: &mut Examples,
) -> Result<Loaded> {
    let progress = Progress::new("copying", None);
    let mut feed = || {
        for row in from.readers()? {
            interrupt::check()?;
            let (Seen { key, deadline, .. }, mut value) = row?;
            let broken = |error| Failure::value(&escape_key(&key), error);
            let value = into.stage(&mut value, &broken, &|bytes| progress.add(bytes));
            let value = value.map_err(|failure| match failure {
                Failure::Refused(why) => Failure::Refused(format!("cannot copy {}: {why}", escape_key(&key))),
                failure => failure,
            })?;
            examples.offer(&key);
            loader.add(&key, value, deadline.map_or(Expiry::Never, Expiry::At), Place::Key(key.clone()))?;
        }
        loader.settle()
    };
    let fed = feed();
    progress.clear();
    fed.map_err(|failure| stop(failure, &mut loader))?;
    Ok(loader.loaded().clone())
}
