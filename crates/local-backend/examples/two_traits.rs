//! The README's program that writes through one trait and reads through another.

use pentad_local_backend::{AsyncDataStoreReader, KvBackend, LocalBackend};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = LocalBackend::open("data.pentad")?;
    store.set("user:1", b"Ada").await?; // KvBackend
    let name = store.read(b"user:1").await?.ok_or("no such key")?; // AsyncDataStoreReader
    println!("{}", String::from_utf8_lossy(&name[..]));
    Ok(())
}
