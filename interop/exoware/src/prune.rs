//! Deletes the keys that prune policies do not retain.
//!
//! A policy is one pass over the keys of one view, without their values. Memory holds only the next commit
//! and, for `KeepLatest`, the survivors of each group. A key is deleted only if the complete pass would delete
//! it, so an interrupted prune can be repeated.

use std::collections::{BTreeSet, HashMap};

use exoware_sdk::prune_policy::{
    OrderEncoding, PrunePolicy, PrunePolicyDocument, RetainPolicy, validate_policy_document,
};
use exoware_sdk::selector::compile_payload_regex;
use pentad_keyspace::{At, Batch, Blocking, KeyRange, Keyspace, Scan, wait};

use crate::engine::text;

/// Deletes in one commit.
const COMMIT_KEYS_MAX: usize = 1 << 16;

/// The position of a key in its group.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Number(i128),
    Bytes(Vec<u8>),
}

impl Rank {
    /// A number that does not have eight bytes counts as 0, as in exoware's simulator.
    fn of(capture: &[u8], encoding: &OrderEncoding) -> Self {
        let word = capture.try_into().unwrap_or([0; 8]);
        match encoding {
            OrderEncoding::BytesAsc => Self::Bytes(capture.to_vec()),
            OrderEncoding::U64Be => Self::Number(u64::from_be_bytes(word).into()),
            OrderEncoding::I64Be => Self::Number(i64::from_be_bytes(word).into()),
        }
    }
}

/// Applies the policies in order. An invalid document deletes nothing.
pub(crate) fn apply(store: &dyn Keyspace, document: &PrunePolicyDocument) -> Result<(), String> {
    validate_policy_document(document).map_err(text)?;
    document.policies.iter().try_for_each(|policy| apply_policy(store, policy))
}

fn apply_policy(store: &dyn Keyspace, PrunePolicy { scope, retain }: &PrunePolicy) -> Result<(), String> {
    let regex = compile_payload_regex(&scope.selector.payload_regex).map_err(text)?;
    let mut groups = HashMap::<Vec<Vec<u8>>, BTreeSet<_>>::new();
    let mut deletes = Batch::new();
    for row in Blocking(wait(store.view(At::NOW))?.scan(Scan::keys(KeyRange::prefix(&scope.selector.prefix))))
    {
        let key = row?.key;
        let Some(captures) = regex.captures(&key[scope.selector.prefix.len()..]) else { continue };
        let capture = |name: &str| captures.name(name).map(|found| found.as_bytes());
        let group = scope.group_by.capture_groups.iter().map(|name| capture(name).map(<[u8]>::to_vec));
        let Some(group) = group.collect::<Option<Vec<_>>>() else { continue };
        let rank = scope.order_by.as_ref().map_or(Rank::Number(0), |order| {
            Rank::of(capture(&order.capture_group).unwrap_or_default(), &order.encoding)
        });
        let dropped = match *retain {
            RetainPolicy::DropAll => Some(key),
            RetainPolicy::GreaterThan { threshold } => {
                (rank <= Rank::Number(threshold.into())).then_some(key)
            }
            RetainPolicy::GreaterThanOrEqual { threshold } => {
                (rank < Rank::Number(threshold.into())).then_some(key)
            }
            RetainPolicy::KeepLatest { count } => {
                let survivors = groups.entry(group).or_default();
                survivors.insert((rank, key));
                if survivors.len() > count { survivors.pop_first().map(|(_, key)| key) } else { None }
            }
        };
        if let Some(key) = dropped
            && deletes.delete(key).steps.len() == COMMIT_KEYS_MAX
        {
            store.commit_blocking(std::mem::take(&mut deletes)).map_err(text)?;
        }
    }
    store.commit_blocking(deletes).map(drop).map_err(text)
}
