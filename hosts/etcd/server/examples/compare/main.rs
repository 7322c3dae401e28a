//! Compares servers that speak etcd's protocol. `hosts/etcd/consumers/run` starts them and runs this.

use std::time::Duration;

use clap::Parser;

#[path = "../../tests/server/client.rs"]
mod client;
mod coordination;
mod load;
mod requests;
mod responses;

#[derive(Parser)]
enum Command {
    /// Sends the same random requests to two empty servers, and fails at the first different response or watch event
    Responses { one: String, other: String, count: u64, seed: u64 },
    /// Prints the requests per second and the 99th percentile in ms, of clients that each wait for their response
    Load { url: String, kind: load::Kind, clients: usize, seconds: u64 },
    /// Prints the median and the 99th percentile in ms, of the time from a put at one member to its events at another
    Watch { writer: String, watched: String, watchers: usize, seconds: u64 },
    /// Prints the handovers per second of a contended lock, and their 99th percentile in ms
    Lock { clients: usize, seconds: u64, urls: Vec<String> },
    /// Prints the longest time in ms without a successful put
    Failover { url: String, seconds: u64 },
    /// Puts keys of 16 bytes, each with a value of 16 bytes and a lease of its own
    Fill { url: String, from: usize, to: usize },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), tonic::Status> {
    match Command::parse() {
        Command::Responses { one, other, count, seed } => {
            responses::compare([&one, &other], count, seed).await
        }
        Command::Load { url, kind, clients, seconds } => {
            load::measure(&url, kind, clients, seconds).await
        }
        Command::Watch { writer, watched, watchers, seconds } => {
            coordination::watch(&writer, &watched, watchers, Duration::from_secs(seconds)).await
        }
        Command::Lock { clients, seconds, urls } => {
            coordination::lock(&urls, clients, Duration::from_secs(seconds)).await
        }
        Command::Failover { url, seconds } => {
            coordination::failover(&url, Duration::from_secs(seconds)).await
        }
        Command::Fill { url, from, to } => load::fill(&url, from..to).await,
    }
}
