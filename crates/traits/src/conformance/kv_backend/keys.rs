//! The rules of the `KvBackend` suite about valid keys, and about `list_keys`.

use super::KvBackendFactory;
use super::values::{is_absent, reads};
use crate::conformance::check::{Check, equal, refused, works};
use crate::{KvBackend, KvError};

/// Checks that `result`, which `method` has returned, is the error for an invalid key.
fn is_invalid_key_error<T>(method: &str, description: &str, result: Result<T, KvError>) -> Check {
    let error = refused(format_args!("{method} of {description} key"), result)?;
    equal(format_args!("the error of {method} with {description} key"), error, KvError::InvalidKey)
}

/// Checks that every method refuses `key` as invalid, and that the store stays empty. `description` stands
/// before the word "key" in a finding, as in "an empty key".
async fn is_invalid<S: KvBackend>(store: &S, key: &str, description: &str) -> Check {
    is_invalid_key_error("get", description, store.get(key).await)?;
    is_invalid_key_error("exists", description, store.exists(key).await)?;
    is_invalid_key_error("set", description, store.set(key, b"v").await)?;
    is_invalid_key_error("set_with_ttl", description, store.set_with_ttl(key, b"v", u64::MAX).await)?;
    is_invalid_key_error("delete", description, store.delete(key).await)?;
    is_invalid_key_error("increment", description, store.increment(key, 1).await)?;
    is_invalid_key_error("compare_and_swap", description, store.compare_and_swap(key, None, b"v").await)?;

    let listed_keys = works("list_keys", store.list_keys("").await)?;
    equal("list_keys after refused writes", listed_keys, Vec::<String>::new())
}

pub(super) async fn an_empty_key_is_invalid<F: KvBackendFactory>(factory: &F) -> Check {
    is_invalid(&factory.create().await, "", "an empty").await
}

pub(super) async fn a_key_at_the_limit_is_accepted<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let key = "k".repeat(factory.limits().key_bytes_max);
    works("set of the longest key", store.set(&key, b"v").await)?;
    reads(&store, &key, Some(b"v")).await?;
    // The store must not have cut the key short.
    is_absent(&store, &key[1..]).await?;
    equal("list_keys", works("list_keys", store.list_keys("k").await)?, [key])
}

pub(super) async fn a_key_beyond_the_limit_is_invalid<F: KvBackendFactory>(factory: &F) -> Check {
    let limit = factory.limits().key_bytes_max;
    is_invalid(&factory.create().await, &"k".repeat(limit + 1), "a too long").await?;
    // The limit counts bytes, not characters.
    is_invalid(&factory.create().await, &"é".repeat(limit / 2 + 1), "a too long two-byte").await
}

/// Any text that is neither empty nor too long is a key, even if it is special in paths, patterns or
/// protocols.
pub(super) async fn any_other_text_is_a_key<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let keys =
        ["\0", "a\0b", "a b", " ", "\n\t\r", "a/../b", "*", "ключ", "🔑", "\u{10ffff}", "\u{feff}a", "a:b=c"];
    for key in keys {
        works(format_args!("set({key:?})"), store.set(key, key.as_bytes()).await)?;
    }
    for key in keys {
        reads(&store, key, Some(key.as_bytes())).await?;
        equal(format_args!("delete({key:?})"), works("delete", store.delete(key).await)?, true)?;
    }
    Ok(())
}

pub(super) async fn listing_is_sorted_by_bytes<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    // The keys in byte order. UTF-16 order would put U+E000 after U+10000, and alphabetical order would put
    // "B" after "a".
    let sorted = ["B", "a", "a\0", "a-b", "ab", "b", "é", "\u{e000}", "\u{10000}"];
    for key in sorted.iter().rev() {
        works("set", store.set(key, b"v").await)?;
    }
    equal("list_keys", works("list_keys", store.list_keys("").await)?, sorted)
}

pub(super) async fn listing_has_the_prefix_and_nothing_else<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    // "app0" and "apq" are the first keys beyond the prefixes "app/" and "app". U+10FFFF is the highest
    // character, so no character can serve as the upper bound of a prefix that ends with it.
    for key in
        ["app", "app/", "app/1", "app/2", "app0", "apq", "b/app/1", "z\u{10ffff}", "z\u{10ffff}\u{10ffff}"]
    {
        works("set", store.set(key, b"v").await)?;
    }
    works("delete", store.delete("app/2").await)?;

    for (prefix, wanted) in [
        ("app/", &["app/", "app/1"][..]),
        ("app", &["app", "app/", "app/1", "app0"]),
        ("app/1", &["app/1"]),
        ("app/11", &[]),
        ("c", &[]),
        ("z\u{10ffff}", &["z\u{10ffff}", "z\u{10ffff}\u{10ffff}"]),
    ] {
        let found = works("list_keys", store.list_keys(prefix).await)?;
        equal(format_args!("list_keys({prefix:?})"), found, wanted)?;
    }
    Ok(())
}

pub(super) async fn an_empty_prefix_lists_all<F: KvBackendFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let listed_keys = works("list_keys", store.list_keys("").await)?;
    equal("list_keys of an empty store", listed_keys, Vec::<String>::new())?;

    // The numbers have leading zeros, so this list is in byte order.
    let keys: Vec<String> = (0..300).map(|number| format!("key {number:03}")).collect();
    for key in &keys {
        works("set", store.set(key, b"v").await)?;
    }
    equal("list_keys", works("list_keys", store.list_keys("").await)?, keys)
}
