//! The handle of a read describes its entry, as in simd-r-drive.

use pentad_engine::Compression;
use pentad_keyspace::{Interfaces, wait};
use pentad_local_backend::{
    AsyncDataStoreReader, AsyncDataStoreWriter, EntryHandleExt, LocalBackend, Options, Value, key_hash,
};

/// The newest entry, through each read of the trait.
async fn reads(backend: &LocalBackend, key: &[u8]) -> Vec<Option<Value>> {
    let hash = key_hash(key);
    vec![
        backend.read(key).await.unwrap(),
        backend.read_with_key_hash(hash).await.unwrap(),
        backend.read_last_entry().await.unwrap(),
        backend.batch_read(&[b"absent", key]).await.unwrap().remove(1),
        backend.batch_read_hashed_keys(&[0, hash], None).await.unwrap().remove(1),
    ]
}

async fn check(backend: &LocalBackend, key: &[u8], payload: &[u8]) {
    let checksum = u32::from_le_bytes(backend.read_metadata(key).await.unwrap().unwrap().checksum);
    for handle in reads(backend, key).await {
        let handle = handle.unwrap();
        assert_eq!(handle.as_slice(), payload);
        assert_eq!(handle.key_hash(), key_hash(key));
        assert_eq!(handle.checksum(), checksum);
    }
    let bytes = Interfaces(backend.keyspace()).read(key).await.unwrap().unwrap();
    assert_eq!(bytes.as_slice(), payload);
    assert_eq!(bytes.checksum(), checksum);

    let store = backend.store();
    for row in store.iter().chain(store.iter().rev()) {
        let (key, value) = row.unwrap();
        assert_eq!(value.key_hash(), key_hash(&key));
    }
    for (key, value) in store.commits(store.sequence()).unwrap().next().unwrap().unwrap().changes {
        assert_eq!(value.unwrap().key_hash(), key_hash(&key));
    }
}

/// Ported programs did not compile without these methods. Each kind of value takes another path to its handle.
#[test]
fn every_handle_has_the_bytes_the_key_hash_and_the_checksum() {
    let main =
        LocalBackend::from_store(Options::new().compression(Compression::Lz4).open_in_memory().unwrap());
    wait(async {
        for backend in [main.namespace("other").unwrap(), main.clone()] {
            for length in [3, 3_000, 3_000_000] {
                let payload = vec![7; length];
                backend.write(b"written", &payload).await.unwrap();
                check(&backend, b"written", &payload).await;
                backend.write_stream(b"streamed", &mut &payload[..]).await.unwrap();
                check(&backend, b"streamed", &payload).await;
            }
        }
        main.write_with_key_hash(key_hash(b"hashed"), b"value").await.unwrap();
        check(&main, b"hashed", b"value").await;
    });
}
