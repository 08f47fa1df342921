//! A cache on disk with a size bound. When it is full, the store evicts the entries that were written longest ago.
//!
//! Eviction can delete any key of the store, so keep data that you cannot compute again in another store.

use pentad_any::{Bytes, Durability, Options, Result, SizeBound, Store};

/// The bound on the live keys and values. The files are larger, because they also hold the log and dead entries.
const SIZE_MAX: u64 = 256 * 1024;
const PAGE_BYTES: usize = 4096;

/// Stands for slow work.
fn render(number: u32) -> Bytes {
    format!("{number:>PAGE_BYTES$}").into()
}

fn page(cache: &Store, number: u32) -> Result<Bytes> {
    let key = format!("page:{number}");
    if let Some(cached) = cache.get(&key)? {
        return Ok(cached);
    }
    let rendered = render(number);
    cache.put(&key, &rendered)?;
    Ok(rendered)
}

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    // A cache can lose its newest entries in a power cut, so its puts need not wait for the disk.
    let options = Options::new().size_bound(SizeBound::evicting(SIZE_MAX)).durability(Durability::Deferred);
    let cache = Store::open_with(directory.path().join("cache.pentad"), &options)?;

    for number in 0..500 {
        page(&cache, number)?;
    }
    let kept = cache.len()?;
    println!("the cache has kept {kept} of 500 pages");
    assert!(kept * PAGE_BYTES as u64 <= SIZE_MAX);
    assert!(cache.contains_key("page:499")?);
    assert_eq!(page(&cache, 0)?, render(0)); // an evicted page is rendered again
    Ok(cache.close()?)
}
