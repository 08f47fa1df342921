//! HTTP on the port of etcd: gRPC, and JSON beside it.
//!
//! | file | contents |
//! | --- | --- |
//! | `routes` | serves a connection, and answers `/version` and the health checks |
//! | `grpc` | the gRPC services, and the framing of long answers |
//! | `pieces` | encodes rows and events without a copy of their long values |
//! | `json` | the JSON gateway |
//! | `json_request` | reads the JSON of a request as etcd does |
//! | `authority` | accepts the malformed `:authority` of older Go clients |

mod authority;
mod grpc;
mod json;
mod json_request;
mod pieces;
mod routes;

pub(crate) use routes::serve;
