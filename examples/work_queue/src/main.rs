//! Runs the work queue on three nodes, with two clients: one adds jobs and the other processes
//! them.
//!
//! The nodes run in this process and communicate over sockets. In production each runs on its own
//! host, and all are given the same list of addresses.

use paxos::embed::{Config, Node};
use std::error::Error;
use std::net::TcpListener;
use work_queue::{Command, WorkQueue};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    // Three free ports. They are free again once the listeners are dropped.
    let ports = [0; 3].map(|_| TcpListener::bind("127.0.0.1:0"));
    let addresses = ports.into_iter().map(|port| Ok(port?.local_addr()?.to_string()));
    let config = Config::new("print-shop", addresses.collect::<Result<Vec<_>, std::io::Error>>()?);
    let mut nodes = Vec::new();
    for number in 0..3 {
        nodes.push(Node::<WorkQueue>::start(&config, number, data.path().join(number.to_string())).await?);
    }

    let mut office = nodes[0].session().await?;
    office.write(Command::Add("a poster".into())).await?;
    office.write(Command::Add("a book".into())).await?;
    println!("{} jobs wait", nodes[1].read(()).await?);

    let mut printer = nodes[2].session().await?;
    while let Some((number, job)) = printer.write(Command::Take { worker: "printer 1".into() }).await? {
        println!("printer 1 has job {number}: {}", job.text);
        printer.write(Command::Finish(number)).await?;
    }
    println!("{} jobs wait", nodes[1].read(()).await?);
    for node in nodes {
        node.stop().await?;
    }
    Ok(())
}
