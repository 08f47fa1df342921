//! The token for the next page of a listing. It works on every node.
//!
//! Invariant: a token is accepted only with the bounds and direction that it was made for. It is not secret
//! and grants nothing: its key has to lie within the bounds, which the caller may read anyway. The engine's
//! own tokens are sealed by one store, so other replicas could not use them.

use std::ops::RangeBounds as _;

use bytes::Bytes;
use pentad_client::Failure;
use pentad_client::wire::RangeRequest;
use pentad_engine::key_hash;
use prost::Message;

use super::engine_bounds;

/// A decoded token. `check` covers fields that this node does not know, so it refuses the tokens of newer
/// nodes.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Token {
    /// The last returned key.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    /// The commit that all pages reflect; absent if each page has its own view.
    #[prost(uint64, optional, tag = "2")]
    pub(super) sequence: Option<u64>,
    /// The store time of the first page. Later pages judge expiry by it.
    #[prost(uint64, tag = "3")]
    pub(super) time_ns: u64,
    /// A hash of the other fields and of the request.
    #[prost(fixed64, tag = "4")]
    check: u64,
}

impl Token {
    /// The token after `key`.
    pub(super) fn new(request: &RangeRequest, key: Bytes, view: Option<(u64, u64)>) -> Self {
        let (sequence, time_ns) = view.map_or((None, 0), |(sequence, time_ns)| (Some(sequence), time_ns));
        let mut token = Self { key, sequence, time_ns, check: 0 };
        token.check = token.check_for(request);
        token
    }

    /// The token of a request; `None` for the first page.
    pub(super) fn of(request: &RangeRequest) -> Result<Option<Self>, Failure> {
        if request.token.is_empty() {
            return Ok(None);
        }
        let token = Self::decode(request.token.clone()).ok();
        let bounds = engine_bounds(request.bounds.as_ref())?;
        let token =
            token.filter(|token| token.check == token.check_for(request) && bounds.contains(&token.key));
        token.map(Some).ok_or_else(|| {
            Failure::invalid(
                "the page token was not made for these bounds and this direction; begin the listing anew",
            )
        })
    }

    fn check_for(&self, request: &RangeRequest) -> u64 {
        let mut text = Self { check: 0, ..self.clone() }.encode_length_delimited_to_vec();
        text.push(u8::from(request.descending));
        text.extend(request.bounds.clone().unwrap_or_default().encode_to_vec());
        key_hash(&text)
    }
}

#[cfg(test)]
mod tests {
    use pentad_client::wire::Bounds;

    use super::*;

    /// Regression: the key of a token replaced one bound of the request, and any client can compute the
    /// check. A client that was limited to a prefix could read all keys and values outside of it.
    #[test]
    fn f16_a_token_cannot_lead_out_of_the_bounds() {
        for descending in [false, true] {
            let request =
                RangeRequest { bounds: Some(Bounds::prefix("shop/")), descending, ..Default::default() };
            let is_accepted = |key: &'static str| {
                let token = Token::new(&request, key.into(), None).encode_to_vec().into();
                Token::of(&RangeRequest { token, ..request.clone() }).is_ok()
            };
            assert_eq!(
                ["", "secret", "shop/", "shop/a", "shop0"].map(is_accepted),
                [false, false, true, true, false]
            );
        }
    }
}
