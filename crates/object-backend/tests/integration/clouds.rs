//! Checks that each scheme sends its own kind of request, to a listener on the loopback interface.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

use pentad_object_backend::{ErrorKind, ObjectBackend};

/// Base64, as Azure wants its keys.
const SECRET: &str = "c2vjcmv0";

#[test]
fn each_service_is_asked_at_the_endpoint_with_the_credentials() {
    for (scheme, authorization) in
        [("s3", "aws4-hmac-sha256 credential=me/"), ("gs", "bearer c2vjcmv0"), ("az", "sharedkey me:")]
    {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = thread::spawn(move || {
            let (mut connection, _) = listener.accept().unwrap();
            let lines = BufReader::new(&connection).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            connection.write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").unwrap();
            head.join("\n").to_lowercase()
        });
        let options = ObjectBackend::options().endpoint(endpoint).credentials("me", SECRET);
        let error = options.open(format!("{scheme}://shop/orders")).unwrap_err().to_string();
        assert!(error.contains("403 Forbidden") && !error.contains(SECRET), "{error}");
        let head = server.join().unwrap();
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
