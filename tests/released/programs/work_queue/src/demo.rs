//! The demo: starts three nodes as child processes, adds jobs, kills one node, and then takes a job
//! through another node.

use crate::Result;
use crate::service::ask;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

/// A child process that is killed when this value is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub(crate) fn run() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let data = |number: usize| directory.path().join(number.to_string());
    // Let the system pick three free ports. Dropping the listeners releases the ports for the
    // nodes.
    let ports = [0; 3].map(|_| TcpListener::bind("127.0.0.1:0"));
    let addresses = ports.into_iter().map(|port| Ok(port?.local_addr()?.to_string())).collect::<Result<Vec<_>>>()?;
    let mut nodes = Vec::new();
    for number in 0..3 {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(data(number)).args(["start", &number.to_string()]).env("QUEUE_NODES", addresses.join(","));
        let mut node = Process(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?);
        let line = node.0.stdout.take().and_then(|output| BufReader::new(output).lines().next());
        println!("{}", line.ok_or("a node failed to start; start one by hand to see its error")??);
        nodes.push(node);
    }

    for job in [r#"{"Add": "a poster"}"#, r#"{"Add": "a book"}"#] {
        println!("node 0 adds {}", ask(data(0), &["write", job])?);
    }
    drop(nodes.remove(0));
    println!("node 0 is killed");
    println!("node 1 hands out {}", ask(data(1), &["write", r#"{"Take": {"worker": "printer"}}"#])?);
    println!("node 2 counts {} waiting", ask(data(2), &["waiting"])?);
    Ok(())
}
