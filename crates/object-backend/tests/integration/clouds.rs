//! Checks the requests of each scheme, and their retries, with a listener on the loopback interface.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use pentad_object_backend::{ErrorKind, ObjectBackend, ObjectOptions};

/// Base64, as Azure wants its keys.
const SECRET: &str = "c2vjcmv0";

/// A service that gives each request the status and the body from `answer`, or stays silent.
fn service(answer: impl FnMut(&str) -> Option<(u16, String)> + Send + 'static) -> ObjectOptions {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let answer = Arc::new(Mutex::new(answer));
        for mut connection in listener.incoming().flatten() {
            let answer = Arc::clone(&answer);
            thread::spawn(move || {
                let lines = BufReader::new(&connection).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                if !head.is_empty()
                    && let Some((status, body)) = answer.lock().unwrap()(&head.join("\n").to_lowercase())
                {
                    let fields = format!("connection: close\r\netag: 1\r\ncontent-length: {}", body.len());
                    // The client may have taken the answer to another copy of the request.
                    _ = write!(connection, "HTTP/1.1 {status} \r\n{fields}\r\n\r\n{body}");
                }
                // The client closes the connection first.
                std::io::copy(&mut connection, &mut std::io::sink())
            });
        }
    });
    ObjectBackend::options().endpoint(endpoint).credentials("me", SECRET).patience(Duration::from_secs(60))
}

/// One such request ended the lease of a server.
#[test]
fn a_lost_or_refused_request_is_repeated() {
    for fault in [Some((403, String::new())), Some((400, String::new())), None] {
        let mut faults = [(); 2].map(|()| Some(fault.clone()));
        let options = service(move |head| {
            let is_put = head.starts_with("put");
            let status = if is_put || head.contains("list-type") { 200 } else { 404 };
            faults[usize::from(is_put)].take().unwrap_or(Some((status, "<ListBucketResult/>".to_owned())))
        });
        assert_eq!(options.shared("s3://shop/orders").unwrap().newest_claim().unwrap().number, 1);
    }
}

/// The object of the folder counted as foreign.
#[test]
fn a_folder_that_a_console_made_is_empty() {
    for (size, kind) in [(0, ErrorKind::StoreNotFound), (1, ErrorKind::NotAStore)] {
        let listing = format!(
            "<ListBucketResult><Contents><Key>orders/</Key><Size>{size}</Size>\
             <LastModified>2020-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>"
        );
        let options =
            service(move |head| Some((if head.contains("list-type") { 200 } else { 404 }, listing.clone())));
        assert_eq!(options.open_reader("s3://shop/orders").unwrap_err().kind(), kind);
        assert_eq!(options.open_backups("s3://shop/orders").is_ok(), size == 0);
    }
}

#[test]
fn each_service_is_asked_at_the_endpoint_with_the_credentials() {
    for (scheme, authorization) in
        [("s3", "aws4-hmac-sha256 credential=me/"), ("gs", "bearer c2vjcmv0"), ("az", "sharedkey me:")]
    {
        let (head, heads) = mpsc::channel();
        let options = service(move |text| head.send(text.to_owned()).ok().map(|()| (403, String::new())));
        let error = options.open(format!("{scheme}://shop/orders")).unwrap_err().to_string();
        assert!(error.contains("403 Forbidden") && !error.contains(SECRET), "{error}");
        let head = heads.recv().unwrap();
        assert!(head.starts_with("get /shop/orders") && head.contains(authorization), "{head}");
    }
}

#[test]
fn an_endpoint_that_is_no_url_is_refused_and_not_repeated() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    for endpoint in
        [address.to_string(), format!("http://me:{SECRET}@{address}"), format!("http://{address}/ ")]
    {
        let options = ObjectBackend::options().endpoint(endpoint).credentials("me", SECRET);
        let error = options.open("s3://shop/orders").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
        assert!(!error.to_string().contains(SECRET), "{error}");
    }
}
