//! The protected namespaces, whose entries are never evicted, and their part of the size. Keys with a lease stay too.

use pentad_core::feeds::FEEDS;

use crate::format::keyspace::Keyspace;
use crate::index::View;
use crate::numbers::Sequence;
use crate::state::namespaces::TABLE_CATALOG;
use crate::state::store_state::StoreState;

pub(crate) const TOKENS: &str = "pentad-tokens";
const LEASES: &str = "etcd-leases";
/// The namespaces of the tokens, the leases of etcd, the types of tables and the positions of feeds. The crates above the
/// engine own them.
const PROTECTED: [&str; 4] = [TOKENS, LEASES, TABLE_CATALOG, FEEDS];
/// The record of the node that expires the leases, and the most bytes of its entry.
const LESSOR: &[u8] = b"n";
const LESSOR_BYTES_MAX: u64 = 64;

/// Whether the entries of a namespace are never evicted.
pub fn is_protected_namespace(name: &str) -> bool {
    PROTECTED.contains(&name)
}

/// Whether an entry of `bytes` is never refused at a size bound. A full store needs these entries to get room again:
/// a client needs a token to delete, and leases expire only with a lessor.
pub fn is_exempt_entry(namespace: &str, key: &[u8], bytes: u64) -> bool {
    namespace == TOKENS || (namespace == LEASES && key == LESSOR && bytes <= LESSOR_BYTES_MAX)
}

impl StoreState {
    pub(crate) fn is_protected(&self, keyspace: Keyspace) -> bool {
        self.namespaces.has_name(keyspace, is_protected_namespace)
    }

    pub(super) fn namespace_of_leases(&self) -> Option<Keyspace> {
        self.namespaces.find(LEASES).ok()?
    }

    /// Whether the commit `written` gave a key of the main keyspace a lease. That commit then also wrote the record
    /// that names the lease, as `pentad-etcd` describes.
    pub(super) fn has_lease(&self, key: &[u8], written: Sequence, view: View) -> bool {
        let Some(leases) = self.namespace_of_leases() else { return false };
        let record = [b"k", key].concat();
        let version = self.index.find(leases.keys(), &leases.full(&record), leases.hash(&record), view);
        version.is_some_and(|version| self.sequence_of(&version) == written)
    }

    /// The size of the protected entries.
    pub(crate) fn protected_bytes(&self) -> u64 {
        // A namespace whose registration is damaged has no name, and so no protection.
        let keyspaces = PROTECTED.map(|name| self.namespaces.find(name).ok().flatten());
        let keyspaces = keyspaces.into_iter().flatten();
        self.index.with_sizes(|sizes| keyspaces.map(|keyspace| sizes.of(keyspace)).sum())
    }
}
