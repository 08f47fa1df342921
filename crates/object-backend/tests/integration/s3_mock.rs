//! `S3Mock`: the part of S3 that Pentad uses, on the loopback interface, with faults of the network and the service.
//!
//! It keeps its objects in memory, has one bucket, and checks no signature.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use chrono::{DateTime, Utc};
use pentad_object_backend::{ObjectBackend, ObjectOptions};
use pentad_testkit::PATIENCE;
use url::Url;

/// The most objects in one page of a listing.
const PAGE_OBJECTS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    /// The connection is reset, and the service has not acted.
    ResetBefore,
    /// The connection is reset after the service has acted.
    ResetAfter,
    /// The connection ends amid the head of the answer.
    CutHead,
    /// The connection ends amid the body of the answer, or else right after the head.
    CutBody,
    /// The answer is not HTTP, as from a broken proxy.
    Garbage,
    /// The answer is 503, and the service has not acted.
    SlowDown,
    /// The answer is 500, although the service has acted.
    ErrorAfter,
}

impl Fault {
    pub(crate) const ALL: [Self; 7] = [
        Self::ResetBefore,
        Self::ResetAfter,
        Self::CutHead,
        Self::CutBody,
        Self::Garbage,
        Self::SlowDown,
        Self::ErrorAfter,
    ];
}

/// One endpoint of a bucket.
pub(crate) struct S3Mock {
    endpoint: String,
    bucket: Arc<Mutex<Bucket>>,
    plan: Arc<Mutex<Plan>>,
}

/// The faults of an endpoint. A request is a text like `PUT /b/s/wal/1.sst`.
#[derive(Default)]
struct Plan {
    fault: Option<Fault>,
    /// Only the requests that contain this text meet the fault.
    filter: &'static str,
    /// The requests that have met the fault, and whose next arrival passes.
    failed: HashSet<String>,
    injected: Vec<String>,
    /// Runs at the first fault. All requests of this endpoint wait for it.
    hook: Option<Box<dyn FnOnce() + Send>>,
}

impl Plan {
    fn fault_of(&mut self, request: &Request) -> Option<Fault> {
        let text = format!("{} {}", request.method, request.target);
        let fault = self.fault.filter(|_| text.contains(self.filter))?;
        let id = format!("{text} {:?} {}", request.headers.get("range"), crc32fast::hash(&request.body));
        if self.failed.remove(&id) {
            return None;
        }
        self.failed.insert(id);
        self.injected.push(text);
        if let Some(hook) = self.hook.take() {
            hook();
        }
        Some(fault)
    }
}

impl S3Mock {
    pub(crate) fn new() -> Self {
        Self::serve(Arc::default())
    }

    /// Another endpoint of the same bucket, with its own faults.
    pub(crate) fn connect(&self) -> Self {
        Self::serve(Arc::clone(&self.bucket))
    }

    fn serve(bucket: Arc<Mutex<Bucket>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let mock = Self { endpoint, bucket: Arc::clone(&bucket), plan: Arc::default() };
        let plan = Arc::clone(&mock.plan);
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let (bucket, plan) = (Arc::clone(&bucket), Arc::clone(&plan));
                // An error means that the client has closed the connection.
                thread::spawn(move || serve_connection(connection, &bucket, &plan));
            }
        });
        mock
    }

    /// Options for the URLs below `s3://b`.
    pub(crate) fn options(&self) -> ObjectOptions {
        let options = ObjectBackend::options().endpoint(&self.endpoint).credentials("me", "secret");
        options.patience(PATIENCE).refresh(Duration::from_millis(200))
    }

    /// From now on, the first attempt of each request that contains `filter` meets `fault`.
    pub(crate) fn inject(&self, fault: Fault, filter: &'static str) {
        let mut plan = self.plan.lock().unwrap();
        plan.fault = Some(fault);
        plan.filter = filter;
    }

    pub(crate) fn at_first_fault(&self, hook: impl FnOnce() + Send + 'static) {
        self.plan.lock().unwrap().hook = Some(Box::new(hook));
    }

    /// Whether a request that contains `text` has met a fault.
    pub(crate) fn has_failed(&self, text: &str) -> bool {
        self.plan.lock().unwrap().injected.iter().any(|request| request.contains(text))
    }
}

fn serve_connection(connection: TcpStream, bucket: &Mutex<Bucket>, plan: &Mutex<Plan>) -> io::Result<()> {
    connection.set_nodelay(true)?;
    let mut connection = BufReader::new(connection);
    loop {
        let request = Request::read(&mut connection)?;
        let fault = plan.lock().unwrap().fault_of(&request);
        let mut answer = match fault {
            Some(Fault::ResetBefore | Fault::SlowDown) => Answer::error(503, "SlowDown"),
            _ => bucket.lock().unwrap().answer(&request),
        };
        if fault == Some(Fault::ErrorAfter) {
            answer = Answer::error(500, "InternalError");
        }
        let Answer { status, headers, body } = answer;
        let head = format!("HTTP/1.1 {status} \r\n{headers}content-length: {}\r\n\r\n", body.len());
        let body = if request.method == "HEAD" { &[] } else { &body[..] };
        let socket = connection.get_mut();
        match fault {
            Some(Fault::ResetBefore | Fault::ResetAfter) => return reset(connection.into_inner()),
            Some(Fault::CutHead) => return socket.write_all(&head.as_bytes()[..head.len() / 2]),
            Some(Fault::CutBody) => {
                return socket.write_all(&[head.as_bytes(), &body[..body.len() / 2]].concat());
            }
            Some(Fault::Garbage) => return socket.write_all(b"upstream is gone\r\n\r\n"),
            Some(Fault::SlowDown | Fault::ErrorAfter) | None => {
                socket.write_all(&[head.as_bytes(), body].concat())?
            }
        }
    }
}

/// Closes the connection with a reset instead of an orderly end.
fn reset(connection: TcpStream) -> io::Result<()> {
    tokio::net::TcpSocket::from_std_stream(connection).set_zero_linger()
}

struct Request {
    method: String,
    /// The path and the query.
    target: String,
    /// The names are in lower case.
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Request {
    fn read(connection: &mut BufReader<TcpStream>) -> io::Result<Self> {
        let mut next_line = || connection.by_ref().lines().next().ok_or(io::ErrorKind::UnexpectedEof)?;
        let first_line = next_line()?;
        let [method, target, _version] = Vec::from_iter(first_line.split(' '))[..] else {
            panic!("{first_line}")
        };
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = next_line()?.split_once(": ") {
            headers.insert(name.to_lowercase(), value.to_owned());
        }
        let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
        connection.read_exact(&mut body)?;
        Ok(Self { method: method.to_owned(), target: target.to_owned(), headers, body })
    }

    /// The headers that an object keeps, as lines.
    fn metadata(&self) -> String {
        let own = self.headers.iter().filter(|(name, _)| name.starts_with("x-amz-meta-"));
        String::from_iter(own.map(|(name, value)| format!("{name}: {value}\r\n")))
    }
}

struct Answer {
    status: u16,
    /// Whole lines.
    headers: String,
    body: Vec<u8>,
}

impl Answer {
    fn ok(body: String) -> Self {
        Self { status: 200, headers: String::new(), body: body.into() }
    }

    fn stored(etag: &str) -> Self {
        Self { status: 200, headers: format!("etag: {etag}\r\n"), body: Vec::new() }
    }

    fn error(status: u16, code: &str) -> Self {
        Self { status, ..Self::ok(format!("<Error><Code>{code}</Code></Error>")) }
    }
}

struct Object {
    bytes: Vec<u8>,
    metadata: String,
    etag: String,
    modified: DateTime<Utc>,
}

/// An unfinished multipart upload.
struct Upload {
    metadata: String,
    parts: BTreeMap<u32, Vec<u8>>,
}

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Object>,
    uploads: BTreeMap<String, Upload>,
    /// The number of requests so far, which makes each ETag and the id of each upload unique.
    requests: u64,
}

impl Bucket {
    fn answer(&mut self, request: &Request) -> Answer {
        self.requests += 1;
        let url = Url::parse(&format!("http://bucket{}", request.target)).unwrap();
        let key = url.path().strip_prefix("/b/").unwrap_or_default();
        let query = BTreeMap::from_iter(url.query_pairs().into_owned());
        if let Some(id) = query.get("uploadId") {
            return self.continue_upload(id, key, query.get("partNumber"), request);
        }
        match request.method.as_str() {
            "GET" if query.contains_key("list-type") => self.list(&query),
            "GET" | "HEAD" => self.get(key, request),
            "PUT" => self.put(key, request),
            "POST" if query.contains_key("delete") => self.delete(request),
            "POST" if query.contains_key("uploads") => self.begin_upload(request),
            method => panic!("{method} {url}"),
        }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Answer {
        let prefix = query.get("prefix").map_or("", String::as_str);
        let after = query.get("continuation-token").or(query.get("start-after")).map_or("", String::as_str);
        let listed = self.objects.iter().filter(|(key, _)| key.starts_with(prefix) && key.as_str() > after);
        let listed = Vec::from_iter(listed);
        let mut rows = String::new();
        for (key, Object { bytes, modified, .. }) in listed.iter().take(PAGE_OBJECTS) {
            let (size, time) = (bytes.len(), modified.to_rfc3339());
            rows += &format!(
                "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>"
            );
        }
        if listed.len() > PAGE_OBJECTS {
            rows += &format!("<NextContinuationToken>{}</NextContinuationToken>", listed[PAGE_OBJECTS - 1].0);
        }
        Answer::ok(format!("<ListBucketResult>{rows}</ListBucketResult>"))
    }

    fn get(&self, key: &str, request: &Request) -> Answer {
        let Some(Object { bytes, metadata, etag, modified }) = self.objects.get(key) else {
            return Answer::error(404, "NoSuchKey");
        };
        let headers = format!("{metadata}etag: {etag}\r\nlast-modified: {}\r\n", modified.to_rfc2822());
        if request.headers.get("if-none-match") == Some(etag) {
            return Answer { status: 304, headers, body: Vec::new() };
        }
        let Some(range) = request.headers.get("range") else {
            return Answer { status: 200, headers, body: bytes.clone() };
        };
        let length = bytes.len();
        let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
        let (start, end) = match (first.parse(), last.parse::<usize>()) {
            (Ok(first), Ok(last)) => (first, length.min(last + 1)),
            (Ok(first), Err(_)) => (first, length),
            (Err(_), suffix) => (length.saturating_sub(suffix.unwrap()), length),
        };
        if start >= end {
            return Answer::error(416, "InvalidRange");
        }
        let headers = format!("{headers}content-range: bytes {start}-{}/{length}\r\n", end - 1);
        Answer { status: 206, headers, body: bytes[start..end].to_vec() }
    }

    fn put(&mut self, key: &str, request: &Request) -> Answer {
        let old_etag = self.objects.get(key).map(|object| &object.etag);
        let is_taken = request.headers.contains_key("if-none-match") && old_etag.is_some();
        let has_changed = request.headers.get("if-match").is_some_and(|etag| Some(etag) != old_etag);
        if is_taken || has_changed {
            return Answer::error(412, "PreconditionFailed");
        }
        Answer::stored(&self.store(key, request.body.clone(), request.metadata()))
    }

    /// Returns the ETag.
    fn store(&mut self, key: &str, bytes: Vec<u8>, metadata: String) -> String {
        let etag = self.requests.to_string();
        self.objects
            .insert(key.to_owned(), Object { bytes, metadata, etag: etag.clone(), modified: Utc::now() });
        etag
    }

    fn delete(&mut self, request: &Request) -> Answer {
        let mut rows = String::new();
        for rest in str::from_utf8(&request.body).unwrap().split("<Key>").skip(1) {
            let (key, _) = rest.split_once('<').unwrap();
            self.objects.remove(key);
            rows += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        Answer::ok(format!("<DeleteResult>{rows}</DeleteResult>"))
    }

    fn begin_upload(&mut self, request: &Request) -> Answer {
        let id = self.requests;
        self.uploads.insert(id.to_string(), Upload { metadata: request.metadata(), parts: BTreeMap::new() });
        Answer::ok(format!("<Result><UploadId>{id}</UploadId></Result>"))
    }

    /// Adds a part, or ends the upload. An ended upload is unknown, so its completion cannot be repeated.
    fn continue_upload(&mut self, id: &str, key: &str, part: Option<&String>, request: &Request) -> Answer {
        let Some(mut upload) = self.uploads.remove(id) else { return Answer::error(404, "NoSuchUpload") };
        if let Some(number) = part {
            upload.parts.insert(number.parse().unwrap(), request.body.clone());
            self.uploads.insert(id.to_owned(), upload);
            return Answer::stored(number);
        }
        if request.method == "DELETE" {
            return Answer::ok(String::new());
        }
        let etag = self.store(key, Vec::from_iter(upload.parts.into_values()).concat(), upload.metadata);
        Answer::ok(format!("<Result><ETag>{etag}</ETag></Result>"))
    }
}
