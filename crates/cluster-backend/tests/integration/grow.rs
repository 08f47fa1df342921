//! A closed store becomes the first node of a cluster.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::time::Duration;

use pentad_cluster_backend::Node;
use pentad_engine::{ErrorKind, Options, Retention, Sequence, Store};
use pentad_testkit::{PATIENCE, eventually};
use pentad_testkit_nodes::Member;
use tempfile::tempdir;

use crate::support::{STEADY, set};

const STORE: &str = "groups/0/store-0001";

#[tokio::test]
async fn nodes_that_join_a_grown_store_get_everything() {
    let around = tempdir().unwrap();
    let (dir, link) = (around.path().join("store"), around.path().join("link"));
    let store = Store::open(&dir).unwrap();
    store.put("key", "first").unwrap();
    store.put_expiring("key", "second", Duration::from_secs(3600)).unwrap();
    store.namespace("users").unwrap().put("ada", "1815").unwrap();
    let deadline = |store: &Store| store.entry_info("key").unwrap().unwrap().deadline;
    let inode = |dir: &Path| fs::metadata(dir.join("0000000000000001.log")).unwrap().ino();
    let before = (deadline(&store), inode(&dir));
    store.close().unwrap();
    symlink(&dir, &link).unwrap();

    assert!(Node::grow(&link).unwrap());
    assert_eq!(inode(&dir.join(STORE)), before.1);
    assert_eq!(Store::open(&dir).unwrap_err().kind(), ErrorKind::NotAStore);
    assert!(Node::grow(dir.join(STORE)).unwrap_err().to_string().contains("belongs to the node"));
    let first = Node::builder(&dir).listen("127.0.0.1:0").timing(STEADY).start().unwrap();
    first.ready(PATIENCE).await.unwrap();
    assert!(!Node::grow(&dir).unwrap());
    let others = Member::join_two(&first, |builder| builder.timing(STEADY)).await;
    assert_eq!(set(&first, "later", "").await, 4);
    for node in [&first, &*others[0], &*others[1]] {
        eventually("the node catches up", async || node.keyspace().sequence_seen() == 4).await;
        let store = node.store().unwrap();
        assert_eq!((deadline(&store), store.retention()), (before.0, Retention::Automatic));
        assert_eq!(*store.batch(Sequence(1)).unwrap().unwrap()[0].1, *b"first");
        assert!(store.find_namespace("users").unwrap().unwrap().contains_key("ada").unwrap());
    }
}

#[test]
fn an_open_store_and_other_files_are_refused_without_a_change() {
    let dir = tempdir().unwrap();
    let assert_refused = |why: &str| {
        let text = Node::grow(&dir).unwrap_err().to_string();
        assert!(text.contains(why) && text.contains(dir.path().to_str().unwrap()), "{text}");
    };
    assert_refused("there is no store");
    let writer = Store::open(&dir).unwrap();
    assert_refused("is open in");
    drop(writer);
    let [leader, follower] = [(); 2].map(|()| Options::new().shared(true).open(&dir).unwrap());
    drop(leader);
    assert_refused("is open in");
    drop(follower);
    let reader = Options::new().open_read_only(&dir).unwrap();
    assert_refused("is open for reading");
    drop(reader);
    fs::create_dir(dir.path().join("groups")).unwrap();
    assert_refused("holds groups");
    assert!(Store::open(&dir).unwrap().system_entries("").unwrap().is_empty());
}

#[test]
fn stores_of_older_formats_grow() {
    let contents = |dir: &Path| {
        let store = Options::new().open_read_only(dir).unwrap();
        (store.sequence(), store.oldest_batch(), store.len(), store.namespaces())
    };
    for name in ["v1-killed", "v1-compacted", "v1-named", "v2-compressed", "v2-dictionary", "v3-ranges"] {
        let (dir, golden) = (tempdir().unwrap(), Path::new("../engine/tests/golden").join(name));
        for file in fs::read_dir(&golden).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), dir.path().join(file.file_name())).unwrap();
        }
        let before = contents(dir.path());
        assert!(Node::grow(&dir).unwrap());
        assert_eq!(contents(&dir.path().join(STORE)), before, "{name}");
    }
}
