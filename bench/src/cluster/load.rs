//! Connects the callers to Pentad's interface and to the errors of this program.

use std::fmt::Display;

use bytes::Bytes;
pub(super) use pentad_bench_callers::{Load, Loaded, Operation, VALUE_BYTES, drive, fill, value};
use pentad_client::{ClientApi, KvBackend};

use crate::error::{Error, Result};

/// One operation by way of the interface.
pub(super) async fn ask(
    api: &(impl ClientApi + KvBackend),
    operation: Operation,
    key: [u8; 8],
    value: &Bytes,
) -> Result<()> {
    let got = match operation {
        Operation::Put => {
            let put = api.put(key, value).await;
            return put.map_err(|error| failed("put")(error));
        }
        Operation::Increment => {
            let counter = format!("n{}", u64::from_be_bytes(key));
            return api.increment(&counter, 1).await.map(drop).map_err(failed("increment"));
        }
        Operation::Swap => {
            let swapped = ClientApi::compare_and_swap(api, key, Some(value), value).await;
            swapped.map_err(failed("compare and swap"))?.then(|| value.clone())
        }
        Operation::Linearizable => api.get_linearizable(key).await.map_err(failed("get"))?,
        Operation::Lease => api.get_lease(key).await.map_err(failed("get by lease"))?,
    };
    check(got.as_deref())
}

/// Fails when what was read is not a value of ours.
pub(super) fn check(value: Option<&[u8]>) -> Result<()> {
    pentad_bench_callers::check(value).map_err(Error::WrongAnswer)
}

/// For `map_err` on whatever is done with a cluster.
pub(super) fn failed<E: Display>(doing: &'static str) -> impl FnOnce(E) -> Error {
    move |error| Error::Engine { engine: "the cluster", doing, reason: error.to_string() }
}
