//! The HTTP client that `object_store` uses for a bucket in a cloud. It waits for a slow link, but not for a
//! silent service.
//!
//! The *patience* is the option that says how long the service may be silent. A request passes three layers:
//!
//! 1. `call` repeats the request once if the service refuses it with 400, 401 or 403.
//! 2. `send_hedged` sends a copy of a read or a create that has had no answer for about a second, and takes
//!    the first answer. A *create* is a put that fails if the object exists. Its copy can be the winner, so
//!    each caller of a create must recognize its own object.
//! 3. `send` sets the time limit. A download fails when no byte has arrived for the patience. The client
//!    cannot see the progress of an upload. So an upload gets the patience, plus the time that all running
//!    uploads need on a very slow link.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::select_ok;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{Certificate, ClientOptions};
use tokio::time::{sleep, timeout};

/// The speed of the slowest link that the client allows for, about 0.5 Mbit/s.
const BYTES_PER_MS_MIN: u64 = 64;
/// How long a request waits for its answer before the client sends a copy. The delay is short, because a
/// hedged request must end within the lease of a server.
const HEDGE_DELAY: Duration = Duration::from_secs(1);
/// The pause before the client repeats a refused request.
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
        let answer = self.send_hedged(&request).await?;
        // `object_store` itself repeats a request after the other transient errors.
        if !matches!(answer.status().as_u16(), 400 | 401 | 403) {
            return Ok(answer);
        }
        sleep(RETRY_DELAY).await;
        self.send_hedged(&request).await
    }
}

impl Client {
    /// Sends the request. If it is a read or a create, and its answer is late, a copy races against it.
    async fn send_hedged(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut first = Box::pin(self.send(request.clone()));
        let may_hedge = is_create(request) || request.method().is_safe();
        if !may_hedge {
            return first.await;
        }
        let delay = HEDGE_DELAY + slowest_upload_time(request.body().content_length() as u64);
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
        let mut upload = pin!(async {
            let (head, body) = self.uploads.execute(request).await?.into_parts();
            Ok(HttpResponse::from_parts(head, body.bytes().await?.into()))
        });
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
        (listener, Location::of_url("s3://b", &options, false).unwrap(), Threads::start("b").unwrap())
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
        for error in [put, get] {
            assert!(format!("{error:?}").contains("kind: Timeout"), "{error:?}");
        }
    }
}
