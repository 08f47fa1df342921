//! An encrypted node that speaks all protocols, and a client for each of them.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use pentad_client::security::{Connector, Credentials, Role};
use pentad_client::{Client, Security};
use pentad_testkit::{PATIENCE, free_address};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::certs::{Certs, done};
use crate::cluster::processes::Processes;

pub(super) struct Served {
    pub(super) cluster: Processes,
    pub(super) certs: Certs,
    pub(super) redis: String,
    pub(super) etcd: String,
    pub(super) d_engine: String,
    pub(super) http: String,
}

impl Served {
    pub(super) fn start() -> Self {
        Self::start_with(&["--new-cluster"])
    }

    /// `arguments` are those of `serve`, and say whether it serves a cluster.
    pub(super) fn start_with(arguments: &[&str]) -> Self {
        let certs = Certs::new();
        let mut cluster = Processes::with_certs(certs.path("node"));
        let [redis, etcd, d_engine, http] = [(); 4].map(|()| free_address());
        let ports = ["--redis", &redis, "--etcd", &etcd, "--d-engine", &d_engine, "--http", &http];
        cluster.add(&[arguments, &ports].concat());
        Self { cluster, certs, redis, etcd, d_engine, http }
    }

    /// A new token; `arguments` are those of `token create`.
    pub(super) fn token(&self, arguments: &[&str]) -> String {
        done(&self.cluster.pentad(&[&["token", "create"], arguments].concat())).trim().to_owned()
    }

    /// A client of the native protocol.
    pub(super) async fn client(&self, token: &str) -> Client {
        let security = Security::new().certs(self.certs.client()).token(token);
        Client::builder().security(security).connect([self.cluster.endpoints()]).await.unwrap()
    }

    /// An encrypted connection for gRPC.
    pub(super) async fn channel(&self, address: &str) -> Channel {
        let credentials = Credentials::load(&Security::new().certs(self.certs.client()), Role::Client);
        let connector = Connector::new(credentials.unwrap().unwrap(), None, PATIENCE);
        Endpoint::from_shared(format!("http://{address}"))
            .unwrap()
            .connect_with_connector(connector)
            .await
            .unwrap()
    }

    /// A client of Redis that has not authenticated yet.
    pub(super) fn redis(&self) -> Redis {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.certs.path("client/ca.crt")).unwrap()).unwrap();
        #[expect(deprecated, reason = "the build has no other provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots);
        let config = match CertificateDer::from_pem_file(self.certs.path("client/client.crt")) {
            Ok(own) => {
                let key = PrivateKeyDer::from_pem_file(self.certs.path("client/client.key")).unwrap();
                config.with_client_auth_cert(vec![own], key).unwrap()
            }
            Err(_) => config.with_no_client_auth(),
        };
        let tls = ClientConnection::new(Arc::new(config), "127.0.0.1".try_into().unwrap()).unwrap();
        let tcp = TcpStream::connect(&self.redis).unwrap();
        tcp.set_read_timeout(Some(PATIENCE)).unwrap();
        Redis(BufReader::new(StreamOwned::new(tls, tcp)))
    }

    /// Calls a method of d-engine with an encoded message, and returns the first message of the response.
    pub(super) async fn d_engine(
        &self,
        token: &str,
        method: &str,
        message: Vec<u8>,
    ) -> Result<Bytes, Status> {
        let mut grpc = tonic::client::Grpc::new(self.channel(&self.d_engine).await);
        grpc.ready().await.unwrap();
        let path = format!("/d_engine.client.RaftClientService/{method}").parse().unwrap();
        let request = if token.is_empty() {
            Request::new(message)
        } else {
            with_header(message, "authorization", &format!("Bearer {token}"))
        };
        Ok(grpc.server_streaming(request, path, Encoded).await?.into_inner().message().await?.unwrap())
    }
}

/// The HTTP response to a request for `path`; empty if the node closes the connection.
pub(super) fn fetch(address: &str, path: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let answered = stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut response));
    answered.map_or(String::new(), |_| response)
}

/// The value of a metric. `name` includes its labels.
pub(super) fn metric(address: &str, name: &str) -> Option<u64> {
    fetch(address, "/metrics")
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// A request with one header.
pub(super) fn with_header<T>(message: T, name: &'static str, value: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(name, value.parse().unwrap());
    request
}

/// A field of a protobuf message with up to 127 bytes.
pub(super) fn field(number: u8, contents: impl AsRef<[u8]>) -> Vec<u8> {
    let contents = contents.as_ref();
    [&[number << 3 | 2, u8::try_from(contents.len()).unwrap()], contents].concat()
}

pub(super) struct Redis(BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl Redis {
    /// Sends the lines together, each as a command, and returns the replies without lengths.
    pub(super) fn ask(&mut self, lines: &str) -> String {
        self.0.get_mut().write_all(format!("{lines}\n").as_bytes()).unwrap();
        lines.lines().map(|_| self.reply()).collect::<Vec<_>>().join("\n")
    }

    pub(super) fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let line = line.trim_end();
        match (&line[..1], line[1..].parse::<usize>()) {
            ("*", Ok(count)) => {
                format!("[{}]", (0..count).map(|_| self.reply()).collect::<Vec<_>>().join(" "))
            }
            ("$", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).unwrap();
                String::from_utf8_lossy(&bytes[..length]).into_owned()
            }
            _ => line.to_owned(),
        }
    }
}

/// Passes encoded messages on unchanged.
struct Encoded;

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
