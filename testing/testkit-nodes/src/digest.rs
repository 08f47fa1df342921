//! Compares the replicas of a cluster.

use pentad_cluster_backend::Node;
use pentad_engine::ErrorKind;
use pentad_testkit::until;

/// A hash of everything that users see in the store of a node, with the last applied index. Equal on all
/// nodes at the same index.
pub fn digest(node: &Node) -> (Option<u64>, u64) {
    // A node that installs a snapshot closes the store that is being read, and continues with a new one.
    until("the store stays open", || {
        let store = node.store().expect("a store");
        let applied = node.status().applied_index;
        match hash_of(&store) {
            Err(error) if error.kind() == ErrorKind::Closed => None,
            hash => Some((applied, hash.expect("a readable store"))),
        }
    })
}

fn hash_of(store: &pentad_engine::Store) -> pentad_engine::Result<u64> {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        hash = (hash ^ 0xff).wrapping_mul(0x0100_0000_01b3);
    };
    add(&store.sequence().0.to_be_bytes());
    add(&store.now().0.to_be_bytes());
    let mut keyspaces = vec![(String::new(), store.own_keyspace())];
    for name in store.namespaces() {
        // A namespace may be dropped in the meantime.
        keyspaces.extend(store.find_namespace(&name)?.map(|keyspace| (name, keyspace)));
    }
    for (name, keyspace) in keyspaces {
        add(name.as_bytes());
        for row in keyspace.range::<&[u8]>(..) {
            let (key, value) = row?;
            add(&key);
            add(&value);
            // A key may expire in the meantime.
            let Some(info) = keyspace.entry_info(&key)? else { continue };
            add(format!("{} {:?} {:?}", info.sequence, info.checksum, info.deadline).as_bytes());
            add(format!("{:?} {:?}", info.created, info.versions).as_bytes());
        }
    }
    for (key, value) in store.system_entries("raft/")? {
        add(&key);
        add(&value);
    }
    Ok(hash)
}
