//! Extents and estimates for a token that is limited to a namespace or to a prefix.
//!
//! The store computes both from all its keys. Invariant: here the number and the size of keys depend only on
//! the keys that the token covers.

use bytes::Bytes;
use pentad_client::Failure;
use pentad_client::wire::complete::reply::Kind;
use pentad_client::wire::complete::within_request::Kind as Read;
use pentad_client::wire::complete::{
    Bounds, Call, Consistency, Estimate, ExtentRequest, RangeRequest, RangeResponse, Reply, WithinRequest,
    call,
};

use super::call_handler::CallHandler;
use crate::access::Access;
use crate::calls::reply_to;

/// The number of rows whose average size stands for a range.
const SAMPLE_ROWS: u32 = 100;

/// A permitted call that asks for a summary of keys.
pub(super) struct Summary {
    number: u64,
    timeout_ms: u32,
    namespace: String,
    /// The prefix of the token.
    prefix: Bytes,
    request: Request,
}

enum Request {
    Extent(ExtentRequest),
    Estimate(RangeRequest),
}

impl Summary {
    /// `None` if the usual reply to `call` reveals no foreign keys.
    pub(crate) fn of(call: &Call, access: &Access) -> Result<Option<Self>, Failure> {
        let estimate = |range: &RangeRequest| {
            (range.estimate_only && !range.count_only).then(|| Request::Estimate(range.clone()))
        };
        let (namespace, request) = match &call.kind {
            Some(call::Kind::Extent(extent)) => ("", Some(Request::Extent(*extent))),
            Some(call::Kind::Range(range)) => ("", estimate(range)),
            Some(call::Kind::Within(WithinRequest { namespace, kind })) => match kind {
                Some(Read::Extent(extent)) => (namespace.as_str(), Some(Request::Extent(*extent))),
                Some(Read::Range(range)) => (namespace.as_str(), estimate(range)),
                _ => return Ok(None),
            },
            _ => return Ok(None),
        };
        let Some(request) = request else { return Ok(None) };
        let Call { number, timeout_ms, .. } = *call;
        let summary = |prefix| Self { number, timeout_ms, namespace: namespace.to_owned(), prefix, request };
        Ok(access.restriction()?.map(summary))
    }

    /// Computes the reply from reads of the covered keys.
    pub(crate) async fn answer(self, handler: impl CallHandler) -> Reply {
        let answered = match &self.request {
            Request::Extent(request) => self.extent(&handler, *request).await,
            Request::Estimate(request) => self.estimate(&handler, request).await,
        };
        reply_to(self.number, answered.unwrap_or_else(Kind::Failure))
    }

    async fn extent(&self, handler: &impl CallHandler, request: ExtentRequest) -> Result<Kind, Failure> {
        let Kind::Extent(mut extent) = self.read(handler, Read::Extent(request)).await? else {
            return Err(unexpected());
        };
        if !self.prefix.is_empty() {
            // The first read has established the consistency.
            let count = RangeRequest {
                bounds: Some(Bounds::prefix(&self.prefix)),
                count_only: true,
                consistency: Consistency::Eventual.into(),
                ..RangeRequest::default()
            };
            extent.live_keys = self.range(handler, count).await?.count;
        }
        Ok(Kind::Extent(extent))
    }

    /// Counts the keys, and takes their average size from the first rows.
    async fn estimate(&self, handler: &impl CallHandler, request: &RangeRequest) -> Result<Kind, Failure> {
        let RangeRequest { bounds, consistency, at_sequence, .. } = request.clone();
        let all = RangeRequest { bounds, consistency, at_sequence, ..RangeRequest::default() };
        let counted = self.range(handler, RangeRequest { count_only: true, ..all.clone() }).await?;
        let sample = RangeRequest { limit: SAMPLE_ROWS, consistency: Consistency::Eventual.into(), ..all };
        let rows = self.range(handler, sample).await?.rows;
        let sample_bytes: usize = rows.iter().map(|row| row.key.len() + row.value.len()).sum();
        let bytes = counted.count.saturating_mul(sample_bytes as u64) / (rows.len() as u64).max(1);
        let estimate = Some(Estimate { keys: counted.count, bytes });
        Ok(Kind::Range(RangeResponse { estimate, count: 0, ..counted }))
    }

    async fn range(
        &self,
        handler: &impl CallHandler,
        request: RangeRequest,
    ) -> Result<RangeResponse, Failure> {
        match self.read(handler, Read::Range(request)).await? {
            Kind::Range(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    async fn read(&self, handler: &impl CallHandler, read: Read) -> Result<Kind, Failure> {
        let kind = call::Kind::Within(WithinRequest { namespace: self.namespace.clone(), kind: Some(read) });
        let call = Call { number: self.number, timeout_ms: self.timeout_ms, kind: Some(kind) };
        match handler.call(call).await.kind {
            Some(Kind::Failure(failure)) => Err(failure),
            kind => kind.ok_or_else(unexpected),
        }
    }
}

fn unexpected() -> Failure {
    Failure::malformed("the kind of the reply does not match the call")
}
