//! The verb `feeds`: lists the named feeds of a store, or drops one.

use std::collections::BTreeSet;
use std::sync::Arc;

use pentad_any::Database;
use pentad_client::wire;
use pentad_keyspace::feeds::{FEEDS, FeedStatus, Record, history_id, record_key};
use pentad_keyspace::{Blocking, Bytes, KeyRange, Scan, escape_key, wait};
use serde_json::json;

use crate::args::{FeedsArgs, Global};
use crate::error::{Failure, Result};
use crate::place::node_directory::is_node;
use crate::place::nodes::Nodes;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;
use crate::text::escape::escape;

/// Lists the feeds, or drops one.
pub(crate) fn run(global: &Global, arguments: &FeedsArgs) -> Result<()> {
    match &arguments.drop {
        None => list(global),
        Some(name) => drop(global, name),
    }
}

/// The feeds of all namespaces.
fn read(global: &Global) -> Result<Vec<FeedStatus>> {
    if let Some(endpoints @ [first, ..]) = global.endpoints() {
        let nodes = Nodes::connect(global, endpoints)?;
        let feeds = nodes.wait("asking", async |client, _| client.cluster().feeds(first).await)?;
        let status_of =
            |wire::Feed { namespace, name, lag, held_bytes }| FeedStatus { namespace, name, lag, held_bytes };
        return Ok(feeds.into_iter().map(status_of).collect());
    }
    session::open(global, Access::Read, |place| match place.files() {
        Some(files) => Ok(files.feeds()?),
        None => Err(Failure::Usage("a bucket has no feeds, because it keeps no older values".to_owned())),
    })
}

/// The keys of the records whose positions count in another history, as after a restore.
fn keys_of_other_histories(global: &Global) -> Result<BTreeSet<Bytes>> {
    // The store of a node does not know the id of its cluster.
    if global.endpoints().is_none() && is_node(global.store()?)? {
        return Ok(BTreeSet::new());
    }
    session::open(global, Access::Read, |place| {
        let history = wait(history_id(&**place))?;
        let mut keys = BTreeSet::new();
        let Some(records) = wait(place.find_namespace(FEEDS, place.consistency()))? else { return Ok(keys) };
        let (_, rows) = wait(records.scan(Scan::new(KeyRange::ALL), place.consistency()))?;
        for row in Blocking(rows) {
            let (key, value) = row?.into_pair();
            if Record::decode(&value).is_some_and(|record| record.history != history) {
                keys.insert(key);
            }
        }
        Ok(keys)
    })
}

fn list(global: &Global) -> Result<()> {
    let mut feeds = read(global)?;
    let lost = keys_of_other_histories(global)?;
    for feed in &mut feeds {
        if lost.contains(&record_key(&feed.namespace, &feed.name)[..]) {
            feed.held_bytes = None;
        }
    }
    feeds.retain(|feed| global.namespace().is_none_or(|namespace| namespace == feed.namespace));
    let mut output = Output::new();
    if global.json {
        let object_of = |FeedStatus { namespace, name, lag, held_bytes }| json!({ "name": name, "namespace": namespace, "lag": lag, "held_bytes": held_bytes });
        output.json(&json!({ "feeds": Vec::from_iter(feeds.into_iter().map(object_of)) }))?;
        return output.finish();
    }
    for feed in feeds {
        let held_bytes = feed.held_bytes.map_or_else(|| "lost".to_owned(), |bytes| bytes.to_string());
        let [name, namespace] = [feed.name, feed.namespace].map(|text| escape(text.as_bytes()));
        output.line(format!("{name}\t{}\t{held_bytes}\t{namespace}", feed.lag).trim_end_matches('\t'))?;
    }
    output.finish()
}

fn drop(global: &Global, name: &str) -> Result<()> {
    session::open(global, Access::Write, |place| {
        let has_existed = Database::new(Arc::clone(place.keyspace())).drop_feed(name)?;
        if has_existed { Ok(()) } else { Err(place.not_found("feed", name.as_bytes())) }
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "dropped": name }))?;
    } else {
        output.line(&format!("dropped the feed {}", escape_key(name.as_bytes())))?;
    }
    output.finish()
}
