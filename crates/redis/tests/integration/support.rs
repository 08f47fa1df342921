//! A node that speaks the protocol, and a client that shows replies as text.

use std::fmt::Write as _;
use std::time::Duration;

use pentad_cluster_backend::Node;
use pentad_redis::Redis;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// A single node in its own directory.
pub(crate) struct Served {
    pub(crate) node: Node,
    pub(crate) address: String,
    _directory: tempfile::TempDir,
}

impl Served {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::builder(directory.path()).start().unwrap();
        node.ready(Duration::from_secs(30)).await.unwrap();
        let address = node.serve_protocol("127.0.0.1:0", Redis::default()).await.unwrap();
        Self { node, address: address.to_string(), _directory: directory }
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.address).await
    }
}

/// A connection.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
}

impl Client {
    pub(crate) async fn connect(address: &str) -> Self {
        Self { stream: BufReader::new(TcpStream::connect(address).await.unwrap()) }
    }

    /// Sends a command whose words are separated by spaces; `_` in a word means a space.
    pub(crate) async fn ask(&mut self, command: &str) -> String {
        self.send(command).await;
        self.reply().await
    }

    pub(crate) async fn send(&mut self, command: &str) {
        let words: Vec<_> = command.split(' ').map(|word| word.replace('_', " ")).collect();
        self.send_words(&words).await;
    }

    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    pub(crate) async fn send_words(&mut self, words: &[String]) {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
        }
        self.stream.write_all(&bytes).await.unwrap();
    }

    /// The next reply: `OK`, `(7)`, `"text"`, `nil`, `[…]`, `{…}`, `!ERR …`.
    pub(crate) async fn reply(&mut self) -> String {
        let reply = tokio::time::timeout(Duration::from_secs(30), Box::pin(self.part()));
        reply.await.expect("a reply comes in time")
    }

    async fn part(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).await.unwrap();
        let line = line.trim_end_matches("\r\n");
        let Some(mark) = line.chars().next() else { return "closed".to_owned() };
        let rest = &line[1..];
        match mark {
            '+' => rest.to_owned(),
            '-' => format!("!{rest}"),
            ':' => format!("({rest})"),
            '_' => "nil".to_owned(),
            '$' | '*' if rest == "-1" => "nil".to_owned(),
            '$' => {
                let mut bytes = vec![0; rest.parse::<usize>().unwrap() + 2];
                self.stream.read_exact(&mut bytes).await.unwrap();
                format!("{:?}", String::from_utf8_lossy(&bytes[..bytes.len() - 2]))
            }
            '*' | '>' | '%' => {
                let count = rest.parse::<usize>().unwrap() * if mark == '%' { 2 } else { 1 };
                let mut text = String::new();
                for place in 0..count {
                    let part = Box::pin(self.part()).await;
                    write!(text, "{}{part}", if place > 0 { " " } else { "" }).unwrap();
                }
                if mark == '%' { format!("{{{text}}}") } else { format!("[{text}]") }
            }
            other => panic!("a reply that begins with {other}"),
        }
    }
}
