//! `forward!`: implements the traits of `pentad-traits` for a type, by forwarding every method to
//! [`Interfaces`](crate::Interfaces).
//!
//! The macro calls itself. Its internal rules begin with `@`, and `forward!(KvBackend for Mine)` expands in
//! these steps:
//!
//! 1. The entry rule calls the rule with the name of each trait, here `@KvBackend`.
//! 2. That rule lists the signatures of the trait's methods, and passes them to `@async` or `@blocking`.
//! 3. `@async` or `@blocking` writes the `impl`. Each method calls the same method of `Interfaces`.

/// Implements some of the five traits for a type that has a method `fn interfaces(&self) -> &Interfaces`.
///
/// ```
/// use pentad_keyspace::Interfaces;
///
/// #[derive(Debug)]
/// struct Mine(Interfaces);
///
/// impl Mine {
///     fn interfaces(&self) -> &Interfaces {
///         &self.0
///     }
/// }
///
/// pentad_keyspace::forward!(AsyncDataStoreReader, AsyncDataStoreWriter, StoreEngine, KvBackend, ClientApi for Mine);
/// ```
#[macro_export]
macro_rules! forward {
    // The entry rule. The anonymous constant keeps the imports and type aliases out of the module of the
    // caller.
    ($($name:ident),+ for $type:ty) => {
        const _: () = {
            use $crate::traits;
            $($crate::forward!(@$name $type);)+
        };
    };
    // Implements an asynchronous trait. The items in braces go into the `impl` as they are. Each
    // `fn name(arguments) -> result;` after them becomes a forwarding method.
    (@async $name:ident $type:ty, { $($items:tt)* }
        $(fn $method:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        #[$crate::async_trait]
        impl traits::$name for $type {
            $($items)*
            $(async fn $method(&self, $($argument: $kind),*) -> $result {
                traits::$name::$method(self.interfaces(), $($argument),*).await
            })*
        }
    };
    (@AsyncDataStoreReader $type:ty) => {
        $crate::forward! { @async AsyncDataStoreReader $type, { type EntryHandleType = $crate::Bytes; }
            fn exists(key: &[u8]) -> std::io::Result<bool>;
            fn exists_with_key_hash(prehashed_key: u64) -> std::io::Result<bool>;
            fn read(key: &[u8]) -> std::io::Result<Option<$crate::Bytes>>;
            fn read_with_key_hash(prehashed_key: u64) -> std::io::Result<Option<$crate::Bytes>>;
            fn read_last_entry() -> std::io::Result<Option<$crate::Bytes>>;
            fn batch_read(keys: &[&[u8]]) -> std::io::Result<Vec<Option<$crate::Bytes>>>;
            fn batch_read_hashed_keys(prehashed_keys: &[u64], non_hashed_keys: Option<&[&[u8]]>)
                -> std::io::Result<Vec<Option<$crate::Bytes>>>;
            fn read_metadata(key: &[u8]) -> std::io::Result<Option<traits::EntryMetadata>>;
            fn len() -> std::io::Result<usize>;
            fn is_empty() -> std::io::Result<bool>;
            fn file_size() -> std::io::Result<u64>;
        }
    };
    // Four methods are written out. The stream methods are generic and no `async fn`. `copy` and `transfer`
    // must also convert their `target` argument.
    (@AsyncDataStoreWriter $type:ty) => {
        // The future of a write, which returns the end of the log.
        type Tail<'a> = std::pin::Pin<Box<dyn Future<Output = std::io::Result<u64>> + Send + 'a>>;

        $crate::forward! { @async AsyncDataStoreWriter $type, {
                type DataStoreType = Self;

                fn write_stream<'life0, 'life1, 'life2, 'async_trait, R>(
                    &'life0 self,
                    key: &'life1 [u8],
                    reader: &'life2 mut R,
                ) -> Tail<'async_trait>
                where
                    R: 'async_trait + std::io::Read,
                    Self: 'async_trait,
                    'life0: 'async_trait,
                    'life1: 'async_trait,
                    'life2: 'async_trait,
                {
                    traits::AsyncDataStoreWriter::write_stream(self.interfaces(), key, reader)
                }

                fn write_stream_with_key_hash<'life0, 'life1, 'async_trait, R>(
                    &'life0 self,
                    key_hash: u64,
                    reader: &'life1 mut R,
                ) -> Tail<'async_trait>
                where
                    R: 'async_trait + std::io::Read,
                    Self: 'async_trait,
                    'life0: 'async_trait,
                    'life1: 'async_trait,
                {
                    traits::AsyncDataStoreWriter::write_stream_with_key_hash(self.interfaces(), key_hash, reader)
                }

                async fn copy(&self, key: &[u8], target: &Self) -> std::io::Result<u64> {
                    traits::AsyncDataStoreWriter::copy(self.interfaces(), key, target.interfaces()).await
                }

                async fn transfer(&self, key: &[u8], target: &Self) -> std::io::Result<u64> {
                    traits::AsyncDataStoreWriter::transfer(self.interfaces(), key, target.interfaces()).await
                }
            }
            fn write(key: &[u8], payload: &[u8]) -> std::io::Result<u64>;
            fn write_with_key_hash(key_hash: u64, payload: &[u8]) -> std::io::Result<u64>;
            fn batch_write(entries: &[(&[u8], &[u8])]) -> std::io::Result<u64>;
            fn batch_write_with_key_hashes(prehashed_keys: Vec<(u64, &[u8])>, allow_null_bytes: bool)
                -> std::io::Result<u64>;
            fn rename(old_key: &[u8], new_key: &[u8]) -> std::io::Result<u64>;
            fn delete(key: &[u8]) -> std::io::Result<u64>;
            fn batch_delete(keys: &[&[u8]]) -> std::io::Result<u64>;
            fn batch_delete_key_hashes(prehashed_keys: &[u64]) -> std::io::Result<u64>;
        }
    };
    (@StoreEngine $type:ty) => {
        type Pairs = Vec<($crate::Bytes, $crate::Bytes)>;

        $crate::forward! { @blocking StoreEngine $type,
            fn put_batch(kvs: &[($crate::Bytes, $crate::Bytes)]) -> Result<u64, String>;
            fn get(key: &[u8]) -> Result<Option<Vec<u8>>, String>;
            fn range_scan(start: &[u8], end: &[u8], limit: usize, forward: bool) -> Result<Pairs, String>;
            fn delete_batch(keys: &[&[u8]]) -> Result<u64, String>;
            fn current_sequence() -> u64;
            fn get_batch(sequence_number: u64) -> Result<Option<Pairs>, String>;
            fn oldest_retained_batch() -> Result<Option<u64>, String>;
            fn prune_batch_log(cutoff_exclusive: u64) -> Result<u64, String>;
            fn get_many(keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String>;
        }
    };
    // Implements a synchronous trait.
    (@blocking $name:ident $type:ty, $(fn $method:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        impl traits::$name for $type {
            $(fn $method(&self, $($argument: $kind),*) -> $result {
                traits::$name::$method(self.interfaces(), $($argument),*)
            })*
        }
    };
    (@KvBackend $type:ty) => {
        $crate::forward! { @async KvBackend $type, {}
            fn get(key: &str) -> Result<Option<Vec<u8>>, traits::KvError>;
            fn set(key: &str, value: &[u8]) -> Result<(), traits::KvError>;
            fn set_with_ttl(key: &str, value: &[u8], ttl_ns: u64) -> Result<(), traits::KvError>;
            fn delete(key: &str) -> Result<bool, traits::KvError>;
            fn exists(key: &str) -> Result<bool, traits::KvError>;
            fn list_keys(prefix: &str) -> Result<Vec<String>, traits::KvError>;
            fn increment(key: &str, delta: i64) -> Result<i64, traits::KvError>;
            fn compare_and_swap(key: &str, expected: Option<&[u8]>, new: &[u8])
                -> Result<bool, traits::KvError>;
        }
    };
    (@ClientApi $type:ty) => {
        use traits::ClientApiResult;

        $crate::forward! { @async ClientApi $type, {}
            fn put(key: impl AsRef<[u8]> + Send, value: impl AsRef<[u8]> + Send) -> ClientApiResult<()>;
            fn put_with_ttl(key: impl AsRef<[u8]> + Send, value: impl AsRef<[u8]> + Send, ttl_secs: u64)
                -> ClientApiResult<()>;
            fn get(key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<$crate::Bytes>>;
            fn get_multi(keys: &[$crate::Bytes]) -> ClientApiResult<Vec<Option<$crate::Bytes>>>;
            fn delete(key: impl AsRef<[u8]> + Send) -> ClientApiResult<()>;
            fn batch(ops: Vec<traits::BatchOp>) -> ClientApiResult<()>;
            fn compare_and_swap(
                key: impl AsRef<[u8]> + Send,
                expected_value: Option<impl AsRef<[u8]> + Send>,
                new_value: impl AsRef<[u8]> + Send
            ) -> ClientApiResult<bool>;
            fn list_members() -> ClientApiResult<Vec<traits::NodeMeta>>;
            fn get_leader_id() -> ClientApiResult<Option<u32>>;
            fn get_multi_with_policy(
                keys: &[$crate::Bytes],
                consistency_policy: Option<traits::ReadConsistencyPolicy>
            ) -> ClientApiResult<Vec<Option<$crate::Bytes>>>;
            fn get_linearizable(key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<$crate::Bytes>>;
            fn get_lease(key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<$crate::Bytes>>;
            fn get_eventual(key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<$crate::Bytes>>;
            fn scan_prefix(prefix: impl AsRef<[u8]> + Send) -> ClientApiResult<traits::ScanResult>;
        }
    };
}
