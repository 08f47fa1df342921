//! The errors of the service as HTTP responses.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use pentad_any::ErrorKind;

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) enum Error {
    Refused(StatusCode, &'static str),
    Store(pentad_any::Error),
}

impl From<pentad_any::Error> for Error {
    fn from(error: pentad_any::Error) -> Self {
        Self::Store(error)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let error = match self {
            Self::Refused(status, text) => return (status, text).into_response(),
            Self::Store(error) => error,
        };
        let status = match error.kind() {
            // The client may repeat every request of this service.
            _ if error.is_outcome_unknown() => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Unavailable | ErrorKind::Conflict => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::InvalidInput => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
            ErrorKind::NotRetained => StatusCode::GONE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        // The message may name paths and nodes, so it goes only to the log.
        eprintln!("{error}");
        status.into_response()
    }
}
