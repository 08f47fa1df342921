//! An HTTP client that waits for a slow link, but not for a silent service.
//!
//! A download fails after a pause of the patience. The client cannot see the progress of an upload. So an upload also
//! gets the time that all running uploads need on a very slow link.
//!
//! The client repeats a refused request once. It also hedges: if a read or a create gets no answer for a second, the
//! client sends a copy, and takes the first answer. So each caller of a create must recognize its own object.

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

/// The slowest link, about 0.5 Mbit/s.
const BYTES_PER_MS_MIN: u64 = 64;
/// A hedged request must end within the lease of a server.
const HEDGE_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) patience: Duration,
    /// The authorities that the client trusts besides those of the system.
    pub(super) roots: Vec<Certificate>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connector = ReqwestConnector::default();
        let options = options.clone().with_timeout_disabled();
        let options = self.roots.iter().cloned().fold(options, ClientOptions::with_root_certificate);
        Ok(HttpClient::new(Client {
            // A read timeout also runs while the body of the request is sent.
            downloads: connector.connect(&options.clone().with_read_timeout(self.patience))?,
            uploads: connector.connect(&options.with_read_timeout_disabled())?,
            patience: self.patience,
            uploading_bytes: AtomicU64::new(0),
        }))
    }
}

#[derive(Debug)]
struct Client {
    downloads: HttpClient,
    uploads: HttpClient,
    patience: Duration,
    uploading_bytes: AtomicU64,
}

/// Subtracts the length of an upload from the sum when the upload ends or is dropped.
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
        // `object_store` repeats a request after the other errors that can pass.
        if !matches!(answer.status().as_u16(), 400 | 401 | 403) {
            return Ok(answer);
        }
        sleep(RETRY_DELAY).await;
        self.send_hedged(&request).await
    }
}

impl Client {
    async fn send_hedged(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let has = |name, value| request.headers().get(name).is_some_and(|found| found == value);
        let is_create = has("if-none-match", "*") || has("x-goog-if-generation-match", "0");
        let mut first = Box::pin(self.send(request.clone()));
        if !is_create && !request.method().is_safe() {
            return first.await;
        }
        let delay =
            HEDGE_DELAY + Duration::from_millis(request.body().content_length() as u64 / BYTES_PER_MS_MIN);
        if let Ok(answer) = timeout(delay, &mut first).await {
            return answer;
        }
        let second = Box::pin(self.send(request.clone()));
        let (answer, _) = select_ok([first, second]).await?;
        Ok(answer)
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let length = request.body().content_length() as u64;
        if length == 0 {
            return self.downloads.execute(request).await;
        }
        self.uploading_bytes.fetch_add(length, Ordering::Relaxed);
        let _running = RunningUpload { uploading_bytes: &self.uploading_bytes, length };
        let mut upload = pin!(async {
            let (head, body) = self.uploads.execute(request).await?.into_parts();
            Ok(HttpResponse::from_parts(head, body.bytes().await?.into()))
        });
        if let Ok(answer) = timeout(self.patience, &mut upload).await {
            return answer;
        }
        let allowance =
            Duration::from_millis(self.uploading_bytes.load(Ordering::Relaxed) / BYTES_PER_MS_MIN);
        timeout(allowance, upload).await.unwrap_or_else(|_| {
            let text =
                format!("no answer to an upload of {length} bytes within {:?}", self.patience + allowance);
            Err(HttpError::new(HttpErrorKind::Timeout, io::Error::other(text)))
        })
    }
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

    fn service() -> (TcpListener, Location, Threads) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let options = ObjectOptions::new().endpoint(endpoint).credentials("me", "secret").patience(PATIENCE);
        (listener, Location::of_url("s3://b", &options, false).unwrap(), Threads::start("b").unwrap())
    }

    /// The patience once limited the whole request.
    #[test]
    fn f30_an_upload_on_a_slow_link_outlasts_the_patience() {
        let (listener, location, threads) = service();
        thread::spawn(move || {
            let mut request = BufReader::new(listener.accept().unwrap().0);
            request.by_ref().lines().find(|line| line.as_ref().unwrap().is_empty());
            for _ in 0..8 {
                thread::sleep(PATIENCE / 4);
                request.read_exact(&mut vec![0; 1 << 20]).unwrap();
            }
            request.get_mut().write_all(b"HTTP/1.1 200 OK\r\netag: 1\r\ncontent-length: 0\r\n\r\n").unwrap();
        });
        threads.background.wait(location.objects.put(&"k".into(), vec![0; 8 << 20].into())).unwrap();
    }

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
