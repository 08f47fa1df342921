//! The token for the next page of a listing. It works on every node.
//!
//! The engine's own tokens are sealed by one store, so other replicas could not use them.

use bytes::Bytes;
use pentad_keyspace::{KeyRange, PageToken};
use pentad_protocol::Failure;
use pentad_protocol::wire::RangeRequest;
use prost::Message as _;

/// The token as a response has it.
pub(crate) fn encode(token: &PageToken, request: &RangeRequest) -> Bytes {
    token.encode(&listing_of(request))
}

/// The token of a request whose bounds are `range`; `None` for the first page.
pub(crate) fn decode(request: &RangeRequest, range: &KeyRange) -> Result<Option<PageToken>, Failure> {
    if request.token.is_empty() {
        return Ok(None);
    }
    let token = PageToken::decode(&request.token, &listing_of(request), range);
    token.map(Some).map_err(|error| Failure::invalid(error.to_string()))
}

fn listing_of(request: &RangeRequest) -> Vec<u8> {
    [vec![u8::from(request.descending)], request.bounds.clone().unwrap_or_default().encode_to_vec()].concat()
}

#[cfg(test)]
mod tests {
    use pentad_protocol::wire::Bounds;

    use super::*;

    fn request(descending: bool) -> RangeRequest {
        RangeRequest { bounds: Some(Bounds::prefix("shop/")), descending, ..Default::default() }
    }

    /// Regression: the key of a token replaced one bound of the request, and any client can compute the
    /// check. A client that was limited to a prefix could read all keys and values outside of it.
    #[test]
    fn f16_a_token_cannot_lead_out_of_the_bounds() {
        for request in [false, true].map(request) {
            let is_accepted = |key: &'static str| {
                let token = encode(&PageToken { key: key.into(), view: None }, &request);
                decode(&RangeRequest { token, ..request.clone() }, &KeyRange::prefix("shop/")).is_ok()
            };
            assert_eq!(
                ["", "secret", "shop/", "shop/a", "shop0"].map(is_accepted),
                [false, false, true, true, false]
            );
        }
    }

    /// A listing continues at a node of another version.
    #[test]
    fn tokens_have_the_bytes_that_older_nodes_make() {
        let golden: [(bool, _, &'static [u8]); 2] = [(false, None, b"\x0a\x06shop/b\x21\x24\x96\x43\xe3\x60\x8c\x63\x8d"),
(true, Some((3, 1_798_315_397_556_998_824)), b"\x0a\x06shop/b\x10\x03\x18\xa8\xa5\x80\x8c\xb8\xca\xb9\xfa\x18\x21\xbd\x12\xa8\x9d\xf2\xbd\x7f\x07"),];
        for (descending, view, bytes) in golden {
            let token = PageToken { key: "shop/b".into(), view };
            let request = request(descending);
            assert_eq!(encode(&token, &request), bytes);
            let request = RangeRequest { token: bytes.into(), ..request };
            assert_eq!(decode(&request, &KeyRange::prefix("shop/")).unwrap(), Some(token));
        }
    }
}
