//! `Service`: one bucket of S3 in memory, on the loopback interface. A test changes its objects and its faults.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use pentad_any::{ObjectOptions, Options};

pub(super) const URL: &str = "s3://bucket/backups";

pub(super) struct Service {
    bucket: Arc<Mutex<Bucket>>,
    pub(super) options: Options,
}

#[derive(Default)]
pub(super) struct Bucket {
    pub(super) objects: BTreeMap<String, Object>,
    pub(super) faults: Faults,
    pub(super) uploaded_bytes: usize,
    /// Counts the writes, and serves as the clock.
    writes: u64,
}

pub(super) struct Object {
    pub(super) bytes: Vec<u8>,
    modified: u64,
}

#[derive(Default)]
pub(super) struct Faults {
    /// Refuses all requests after this many.
    pub(super) requests_left: Option<u64>,
    /// Refuses the puts of keys with this text.
    pub(super) refused_puts: Option<&'static str>,
    pub(super) quota_bytes: Option<usize>,
    pub(super) ignores_conditions: bool,
    pub(super) is_missing: bool,
}

impl Service {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let bucket = Arc::<Mutex<Bucket>>::default();
        let served = Arc::clone(&bucket);
        thread::spawn(move || {
            for connection in listener.incoming() {
                let bucket = Arc::clone(&served);
                thread::spawn(move || serve(&connection?, &bucket));
            }
        });
        let options = ObjectOptions::new().endpoint(endpoint).region("us-east-1").credentials("id", "secret");
        Self { bucket, options: Options::new().bucket(options) }
    }

    pub(super) fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock().unwrap()
    }
}

fn serve(mut connection: &TcpStream, bucket: &Mutex<Bucket>) -> io::Result<()> {
    connection.set_nodelay(true)?;
    let mut reader = BufReader::new(connection);
    loop {
        let mut header = String::new();
        while !header.ends_with("\r\n\r\n") {
            if reader.read_line(&mut header)? == 0 {
                return Ok(());
            }
        }
        let length = header.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let mut fields = "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT".to_owned();
        let last_byte =
            header.lines().find_map(|line| line.strip_prefix("range: bytes=0-")?.parse::<usize>().ok());
        let (status, body) = match bucket.lock().unwrap().answer(&header, body) {
            Ok(body) if last_byte.is_some() && body.is_empty() => {
                (416, b"<Error><Code>InvalidRange</Code></Error>".to_vec())
            }
            Ok(body) if let Some(last) = last_byte => {
                let last = last.min(body.len() - 1);
                fields += &format!("\r\ncontent-range: bytes 0-{last}/{}", body.len());
                (206, body[..=last].to_vec())
            }
            Ok(body) => (200, body),
            Err((status, code)) => (status, format!("<Error><Code>{code}</Code></Error>").into_bytes()),
        };
        connection.write_all(
            format!("HTTP/1.1 {status} -\r\n{fields}\r\ncontent-length: {}\r\n\r\n", body.len()).as_bytes(),
        )?;
        if !header.starts_with("HEAD") {
            connection.write_all(&body)?;
        }
    }
}

impl Bucket {
    pub(super) fn put(&mut self, key: &str, bytes: Vec<u8>) {
        self.writes += 1;
        self.uploaded_bytes += bytes.len();
        self.objects.insert(key.to_owned(), Object { bytes, modified: self.writes });
    }

    pub(super) fn stored_bytes(&self) -> usize {
        self.objects.values().map(|object| object.bytes.len()).sum()
    }

    /// The body of the answer, or the status and the code of the error.
    fn answer(&mut self, header: &str, body: Vec<u8>) -> Result<Vec<u8>, (u16, &'static str)> {
        const DENIED: (u16, &str) = (403, "AccessDenied");
        let words = Vec::from_iter(header.split(' '));
        let key = words[1].trim_start_matches("/bucket/");
        if let Some(left) = &mut self.faults.requests_left {
            *left = left.checked_sub(1).ok_or(DENIED)?;
        }
        let is_conditional = header.contains("\nif-none-match:") && !self.faults.ignores_conditions;
        match words[0] {
            _ if self.faults.is_missing => Err((404, "NoSuchBucket")),
            "PUT" if self.faults.refused_puts.is_some_and(|text| key.contains(text)) => Err(DENIED),
            "PUT"
                if self.faults.quota_bytes.is_some_and(|quota| self.stored_bytes() + body.len() > quota) =>
            {
                Err((403, "QuotaExceeded"))
            }
            "PUT" if is_conditional && self.objects.contains_key(key) => Err((412, "PreconditionFailed")),
            "PUT" => {
                self.put(key, body);
                Ok(Vec::new())
            }
            "POST" => Ok(self.delete(str::from_utf8(&body).unwrap()).into_bytes()),
            "GET" if key.contains("list-type") => Ok(self.list().into_bytes()),
            _ => Ok(self.objects.get(key).ok_or((404, "NoSuchKey"))?.bytes.clone()),
        }
    }

    fn delete(&mut self, request: &str) -> String {
        let mut rows = String::new();
        for (key, _) in request.split("<Key>").filter_map(|part| part.split_once("</Key>")) {
            self.objects.remove(key);
            rows += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        format!("<DeleteResult>{rows}</DeleteResult>")
    }

    fn list(&self) -> String {
        let mut rows = String::new();
        for (key, Object { bytes, modified }) in &self.objects {
            let time = format!("<LastModified>2026-01-01T00:00:00.{modified:06}Z</LastModified>");
            rows += &format!("<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>", bytes.len());
        }
        format!("<ListBucketResult>{rows}</ListBucketResult>")
    }
}
