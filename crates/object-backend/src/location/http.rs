//! The HTTP client that `object_store` uses for a bucket in a cloud. It waits for a slow link, but not for a
//! silent service.
//!
//! The *patience* is the option that says how long the service may be silent. A request passes three layers:
//!
//! 1. `call` reads the whole answer, and sees to it that no single fault fails a request. `object_store` repeats
//!    a request until the patience is over, but of the lost ones only those that it knows to be idempotent. So
//!    `call` reports each lost request as unsent. It repeats a request once itself where `object_store` would
//!    not: after a refusal with 400, 401 or 403, and after an attempt that has used up the patience.
//! 2. `send_hedged` sends a copy of a read or a create that has had no answer for about a second, and takes
//!    the first answer. A *create* is a put that fails if the object exists.
//! 3. `send` sets the time limit. A download fails when no byte has arrived for the patience. The client
//!    cannot see the progress of an upload. So an upload gets the patience, plus the time that all running
//!    uploads need on a very slow link.
//!
//! The wait before the copy in step 2 grows by a second for each 64 kB.
//!
//! Invariant: any request can reach the service twice. So each caller of a create must recognize its own object,
//! and each caller of a delete must accept a missing one.

use std::error::Error as _;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::TryFutureExt as _;
use futures_util::future::select_ok;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{Certificate, ClientOptions};
use tokio::time::{Instant, sleep, timeout};

use crate::error::with_sources;

/// The speed of the slowest link that the client allows for, about 0.5 Mbit/s.
const BYTES_PER_MS_MIN: u64 = 64;
/// How long a request waits for its answer before the client sends a copy. The delay is short, because a
/// hedged request must end within the lease of a server.
const HEDGE_DELAY: Duration = Duration::from_secs(1);
/// The pause before the client repeats a request itself.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Builds the [`Client`] when `object_store` asks for an HTTP client.
#[derive(Debug)]
pub(super) struct Connector {
    pub(super) patience: Duration,
    /// The certificate authorities that the client trusts besides those of the system.
    pub(super) roots: Vec<Certificate>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connector = ReqwestConnector::default();
        let mut options = options.clone().with_timeout_disabled();
        for root in &self.roots {
            options = options.with_root_certificate(root.clone());
        }
        let downloads = connector.connect(&options.clone().with_read_timeout(self.patience))?;
        // A read timeout also runs while the body of the request is sent, so it would end a slow upload.
        let uploads = connector.connect(&options.with_read_timeout_disabled())?;
        let client =
            Client { downloads, uploads, patience: self.patience, uploading_bytes: AtomicU64::new(0) };
        Ok(HttpClient::new(client))
    }
}

#[derive(Debug)]
struct Client {
    /// Sends the requests without a body. It has the patience as its read timeout.
    downloads: HttpClient,
    /// Sends the requests with a body. It has no read timeout.
    uploads: HttpClient,
    patience: Duration,
    /// The total length of the running uploads, which share the link.
    uploading_bytes: AtomicU64,
}

/// Subtracts the length of an upload from `uploading_bytes` when the upload ends or is dropped.
struct RunningUpload<'c> {
    uploading_bytes: &'c AtomicU64,
    length: u64,
}

impl Drop for RunningUpload<'_> {
    fn drop(&mut self) {
        self.uploading_bytes.fetch_sub(self.length, Ordering::Relaxed);
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let started = Instant::now();
        let outcome = match self.send_hedged(&request).await {
            Ok(answer) => read_body(answer).await,
            // The copy has failed too, so the request has had its second attempt.
            Err(error) if hedge_delay(&request).is_some_and(|delay| started.elapsed() >= delay) => {
                return Err(as_unsent(&error));
            }
            Err(error) => Err(error),
        };
        // The patience of `object_store` has begun earlier, so half of it leaves a margin.
        let is_late = started.elapsed() >= self.patience / 2;
        let repeats = match &outcome {
            Ok(answer) => match answer.status().as_u16() {
                400 | 401 | 403 => true,
                408 | 429 | 500.. => is_late,
                _ => false,
            },
            Err(_) => is_late,
        };
        if !repeats {
            return outcome.map_err(|error| as_unsent(&error));
        }
        sleep(RETRY_DELAY).await;
        self.send_hedged(&request).and_then(read_body).await.map_err(|error| as_unsent(&error))
    }
}

impl Client {
    /// Sends the request. If it is a read or a create, and its answer is late, a copy races against it.
    async fn send_hedged(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut first = Box::pin(self.send(request.clone()));
        let Some(delay) = hedge_delay(request) else { return first.await };
        if let Ok(answer) = timeout(delay, &mut first).await {
            return answer;
        }
        let second = Box::pin(self.send(request.clone()));
        let (answer, _) = select_ok([first, second]).await?;
        Ok(answer)
    }

    /// Sends the request once, with the time limit of a download or of an upload.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let length = request.body().content_length() as u64;
        if length == 0 {
            return self.downloads.execute(request).await;
        }
        self.uploading_bytes.fetch_add(length, Ordering::Relaxed);
        let _running = RunningUpload { uploading_bytes: &self.uploading_bytes, length };
        // The upload includes the body of the answer, so that the time limit covers that body too.
        let mut upload = pin!(self.uploads.execute(request).and_then(read_body));
        if let Ok(answer) = timeout(self.patience, &mut upload).await {
            return answer;
        }
        let allowance = slowest_upload_time(self.uploading_bytes.load(Ordering::Relaxed));
        if let Ok(answer) = timeout(allowance, upload).await {
            return answer;
        }
        let text = format!("no answer to an upload of {length} bytes within {:?}", self.patience + allowance);
        Err(HttpError::new(HttpErrorKind::Timeout, io::Error::other(text)))
    }
}

/// Reads the body of `answer` into memory, so that a cut body fails the request. `object_store` would not repeat a
/// cut listing, and resumes a cut download only within the patience.
async fn read_body(answer: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (parts, body) = answer.into_parts();
    Ok(HttpResponse::from_parts(parts, body.bytes().await?.into()))
}

/// Gives `error` the kind of a request that was never sent, which `object_store` repeats whatever its method.
fn as_unsent(error: &HttpError) -> HttpError {
    // The error itself adds only the words "HTTP error", which the new one has too.
    let cause = error.source().unwrap_or(error);
    HttpError::new_boxed(HttpErrorKind::Request, with_sources(cause).into())
}

/// The time after which `request` gets a copy. Other writes than creates get none, because the slower of the two
/// could undo a later write.
fn hedge_delay(request: &HttpRequest) -> Option<Duration> {
    let may_hedge = is_create(request) || request.method().is_safe();
    may_hedge.then(|| HEDGE_DELAY + slowest_upload_time(request.body().content_length() as u64))
}

/// Whether the request is a put that fails if the object exists. Google Cloud has its own header for this.
fn is_create(request: &HttpRequest) -> bool {
    let has_header = |name, value| request.headers().get(name).is_some_and(|found| found == value);
    has_header("if-none-match", "*") || has_header("x-goog-if-generation-match", "0")
}

/// How long the slowest link takes to send `bytes`.
fn slowest_upload_time(bytes: u64) -> Duration {
    Duration::from_millis(bytes / BYTES_PER_MS_MIN)
}

#[cfg(test)]
#[cfg(feature = "s3")]
mod tests {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc;
    use std::thread;

    use object_store::ObjectStoreExt as _;

    use super::*;
    use crate::background::Threads;
    use crate::location::Location;
    use crate::options::ObjectOptions;

    const PATIENCE: Duration = Duration::from_millis(500);

    /// A socket that stands for S3, the location of a bucket behind it, and a runtime for the requests.
    fn service() -> (TcpListener, Location, Threads) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let options = ObjectOptions::new().endpoint(endpoint).credentials("me", "secret").patience(PATIENCE);
        (
            listener,
            Location::of_url("s3://b", &options, crate::options::IfMissing::Fail).unwrap(),
            Threads::start("b").unwrap(),
        )
    }

    /// The service takes twice the patience to receive 8 MiB. The put succeeds, because the patience does not
    /// limit the whole request.
    #[test]
    fn f30_an_upload_on_a_slow_link_outlasts_the_patience() {
        let (listener, location, threads) = service();
        thread::spawn(move || {
            let mut request = BufReader::new(listener.accept().unwrap().0);
            // Skips the headers, which end with an empty line.
            request.by_ref().lines().find(|line| line.as_ref().unwrap().is_empty());
            for _ in 0..8 {
                thread::sleep(PATIENCE / 4);
                request.read_exact(&mut vec![0; 1 << 20]).unwrap();
            }
            request.get_mut().write_all(b"HTTP/1.1 200 OK\r\netag: 1\r\ncontent-length: 0\r\n\r\n").unwrap();
        });
        threads.background.wait(location.objects.put(&"k".into(), vec![0; 8 << 20].into())).unwrap();
    }

    /// The socket listens but never answers, so both kinds of request time out.
    #[test]
    fn f30_a_silent_service_fails_uploads_and_downloads() {
        let (_listener, location, threads) = service();
        let put = threads.background.wait(location.objects.put(&"k".into(), "v".into())).unwrap_err();
        let get = threads.background.wait(location.objects.get(&"k".into())).unwrap_err();
        assert!(put.to_string().contains("no answer to an upload"), "{put}");
        assert!(get.to_string().contains("timed out"), "{get}");
    }

    /// One upload without an answer, or one download that stalled, used up the patience and failed its backup.
    #[test]
    fn f30_a_request_that_has_used_up_the_patience_gets_a_second_attempt() {
        let (listener, location, threads) = service();
        let (arrived, arrivals) = mpsc::channel();
        thread::spawn(move || {
            let mut connections = Vec::new();
            for mut connection in listener.incoming().flatten() {
                let mut method = [0; 3];
                connection.read_exact(&mut method).unwrap();
                // The body of this answer never comes. The client may have given up already.
                _ = connection.write_all(b"HTTP/1.1 200 OK\r\netag: 1\r\ncontent-length: 9\r\n\r\n");
                connections.push(connection);
                arrived.send(method).unwrap();
            }
        });
        let path = "k".into();
        threads.background.wait(location.objects.put(&path, "v".into())).unwrap_err();
        threads.background.wait(async { location.objects.get(&path).await?.bytes().await }).unwrap_err();
        for method in [b"PUT", b"PUT", b"GET", b"GET"] {
            assert_eq!(arrivals.recv_timeout(pentad_testkit::PATIENCE), Ok(*method));
        }
    }
}
