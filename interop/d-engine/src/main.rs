//! Prints the entries of a running d-engine as JSON lines.

#![forbid(unsafe_code)]

use std::error::Error;
use std::io::{BufWriter, stdout};
use std::process::ExitCode;
use std::time::Duration;

use d_engine_client::Client;

#[tokio::main]
async fn main() -> ExitCode {
    let endpoints: Vec<String> = std::env::args().skip(1).collect();
    if endpoints.is_empty() || !endpoints.iter().all(|endpoint| endpoint.starts_with("http://")) {
        eprintln!("usage: pentad-interop-d-engine http://HOST:PORT... > FILE.jsonl");
        return ExitCode::from(2);
    }
    match run(endpoints).await {
        Ok(count) => {
            eprintln!("exported {count} entries, without their times to live");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("the export is incomplete: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(endpoints: Vec<String>) -> Result<u64, Box<dyn Error>> {
    let client = Client::builder(endpoints).request_timeout(Duration::from_secs(60)).build().await?;
    Ok(pentad_interop_d_engine::export(&*client, BufWriter::new(stdout())).await?)
}
