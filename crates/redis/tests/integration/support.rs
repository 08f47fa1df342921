//! A node that speaks the protocol, and a client that shows replies as text.

use std::fmt::Write as _;

use futures_util::future::join_all;
use pentad_cluster_backend::NodeBuilder;
use pentad_redis::Redis;
use pentad_server::Server;
use pentad_testkit::PATIENCE;
use pentad_testkit_nodes::Member;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// A node in its own directory.
pub(crate) struct Served {
    pub(crate) node: Member,
    pub(crate) address: String,
}

impl Served {
    pub(crate) async fn start() -> Self {
        Self::with(|builder| builder).await
    }

    pub(crate) async fn with(options: fn(NodeBuilder) -> NodeBuilder) -> Self {
        Self::serve(Member::start(&options).await).await
    }

    async fn serve(node: Member) -> Self {
        let address = node.serve_protocol("127.0.0.1:0", Redis::default()).await.unwrap();
        Self { node, address: address.to_string() }
    }

    /// Three voters. The first one leads.
    pub(crate) async fn three() -> Vec<Self> {
        let nodes = join_all(Member::three(|builder| builder).await.map(Self::serve)).await;
        for served in &nodes {
            // After a read the node has caught up, and knows all members.
            assert_eq!(served.client().await.ask("DBSIZE").await, "(0)");
        }
        nodes
    }

    pub(crate) async fn restart(mut self) -> Self {
        self.node.shutdown().await;
        self.node.resume();
        self.node.ready(PATIENCE).await.unwrap();
        Self::serve(self.node).await
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.address).await
    }
}

pub(crate) async fn shut_down(nodes: Vec<Served>) {
    join_all(nodes.iter().map(|served| served.node.shutdown())).await;
}

/// A plain store, whose server commits without a Raft log.
pub(crate) struct ServedDirectory {
    pub(crate) server: Server,
    pub(crate) store: pentad_any::Database,
    pub(crate) address: String,
    _directory: tempfile::TempDir,
}

impl ServedDirectory {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = pentad_any::open(directory.path()).unwrap();
        let server = Server::builder().start(store.keyspace().clone()).unwrap();
        let address = server.serve_protocol("127.0.0.1:0", Redis::default()).await.unwrap().to_string();
        Self { server, store, address, _directory: directory }
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.address).await
    }
}

/// A connection.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    /// The type byte of every part of the replies so far.
    pub(crate) marks: String,
}

impl Client {
    pub(crate) async fn connect(address: &str) -> Self {
        Self { stream: BufReader::new(TcpStream::connect(address).await.unwrap()), marks: String::new() }
    }

    /// Sends a command whose words are separated by spaces; `_` in a word means a space.
    pub(crate) async fn ask(&mut self, command: &str) -> String {
        self.send(command).await;
        self.reply().await
    }

    /// Sends inline commands in one packet, and returns their replies. `; ` separates both.
    pub(crate) async fn pipeline(&mut self, commands: &str) -> String {
        self.send_bytes((commands.replace("; ", "\r\n") + "\r\n").as_bytes()).await;
        let mut replies = Vec::new();
        for _ in commands.split("; ") {
            replies.push(self.reply().await);
        }
        replies.join("; ")
    }

    /// The number of bytes until the server closes the connection.
    pub(crate) async fn rest(&mut self) -> usize {
        tokio::time::timeout(PATIENCE, self.stream.read_to_end(&mut Vec::new())).await.unwrap().unwrap()
    }

    pub(crate) async fn end_requests(&mut self) {
        self.stream.shutdown().await.unwrap();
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
        let reply = tokio::time::timeout(PATIENCE, Box::pin(self.part()));
        reply.await.expect("a reply comes in time")
    }

    async fn part(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).await.unwrap();
        let line = line.trim_end_matches("\r\n");
        let Some(mark) = line.chars().next() else { return "closed".to_owned() };
        self.marks.push(mark);
        let rest = &line[1..];
        match mark {
            '+' => rest.to_owned(),
            '-' => format!("!{rest}"),
            ':' | ',' | '(' => format!("({rest})"),
            '_' => "nil".to_owned(),
            '$' | '*' if rest == "-1" => "nil".to_owned(),
            '$' | '=' => {
                let mut bytes = vec![0; rest.parse::<usize>().unwrap() + 2];
                self.stream.read_exact(&mut bytes).await.unwrap();
                format!("{:?}", String::from_utf8_lossy(&bytes[..bytes.len() - 2]))
            }
            '*' | '>' | '~' | '%' => {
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
