//! Runs one node of the work queue, or sends a request to one.

mod demo;
mod service;

use paxos_embed::{Backup, Config, Node};
use std::process::ExitCode;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: work-queue                               runs a demo: starts three nodes, and kills one
       work-queue DIR start NUMBER              starts a node of a new cluster
       work-queue DIR open                      restarts an existing node
       work-queue DIR join TICKET               starts a node with the ticket from `add` or `replace`
       work-queue DIR restore FILE ADDRESS      creates a cluster from a backup
       work-queue DIR recover OLD-DIR ADDRESS   creates a cluster from a surviving node's directory
       work-queue DIR REQUEST...                sends a request to the node that runs on DIR
requests: write JSON, waiting, health, members, settled, add ADDRESS, replace NUMBER ADDRESS,
          remove NUMBER, backup FILE, stop
QUEUE_NODES lists the addresses of the cluster's initial members, separated by commas.";

async fn run(arguments: &[&str]) -> Result<()> {
    let addresses = std::env::var("QUEUE_NODES").unwrap_or("127.0.0.1:7100,127.0.0.1:7101,127.0.0.1:7102".into());
    // Nodes that run on separate hosts also need `with_tls`.
    let config = Config::new("print-shop", addresses.split(',').map(str::trim));
    let node = match *arguments {
        [] => return demo::run(),
        [_] => return Err(USAGE.into()),
        [data, "start", number] => Node::start(&config, number.parse()?, data).await?,
        [data, "open"] => Node::open(&config, data).await?,
        [data, "join", ticket] => Node::join(&config, ticket.parse()?, data).await?,
        [data, "restore", file, address] => Node::restore(&config, Backup::load(file)?, address, data).await?,
        [data, "recover", survivor, address] => Node::recover(&config, survivor, address, data).await?,
        [data, ..] => return service::ask(data, &arguments[1..]).map(|answer| println!("{answer}")),
    };
    service::serve(node, arguments[0]).await
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let arguments: Vec<String> =
        std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into()).collect();
    let result = run(&Vec::from_iter(arguments.iter().map(String::as_str))).await;
    result.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
