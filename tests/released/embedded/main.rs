//! One node of `Readings`. `make_embedded.py` builds it with the library of the commit whose data
//! it archives, so it uses that commit's items.
//!
//! `run SETUP` starts a node by a [`Setup`] in JSON. Each line of the input is then a [`Request`]
//! in JSON, and gets one line of output. `inspect DIRECTORY` describes a data directory.

mod readings;

use paxos_embed::{Backup, Config, Hosted, Json, Node, StateMachine};
use paxos_runtime::machine::RuntimeMachine;
use paxos_runtime::storage::disk::peek_of;
use readings::{Command, Float, Reading, Readings};
use serde::Deserialize;
use serde_json::{Value, json};
use std::error::Error;
use std::path::{Path, PathBuf};

/// Lets `inspect` read a data directory without a node.
impl RuntimeMachine for Readings<2> {
    type Gauges = ();
    const NAME: &'static str = <Self as Hosted>::NAME;
}

#[derive(Deserialize)]
struct Setup {
    level: u32,
    number: usize,
    addresses: Vec<String>,
    /// Where the node listens, if a proxy has its address.
    listen: Option<String>,
    snapshot_every: u64,
    tail: u64,
    store_max_mib: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Put(String, u64, String),
    Delete(String),
    Halve(String),
    Read,
    /// Saves a backup, and answers with what the file holds.
    Backup(PathBuf),
}

async fn answer<const LEVEL: u32>(node: &Node<Readings<LEVEL>>, request: Request) -> Result<Value, Box<dyn Error>> {
    Ok(match request {
        Request::Put(name, bits, note) => {
            json!(node.write(Command::Put(name, Json(Reading { value: Float(bits), note }))).await?)
        }
        Request::Delete(name) => json!(node.write(Command::Delete(name)).await?),
        Request::Halve(name) => json!(node.write(Command::Halve(name)).await?),
        Request::Read => json!({"readings": node.read(()).await?, "level": node.status().borrow().level}),
        Request::Backup(file) => {
            node.handle().backup().await?.save(&file)?;
            json!(Backup::<Readings<LEVEL>>::load(&file)?.state().query(&()))
        }
    })
}

fn inspect(directory: &Path) -> Result<(), Box<dyn Error>> {
    let (identity, stored) = peek_of::<Readings<2>>(directory)?;
    let stored = stored.ok_or("nothing was saved")?;
    let description = json!({
        "format": identity.format,
        "snapshot": stored.snapshot.applied,
        "first": stored.first(),
        "decided": stored.decided,
        "is_receiving": stored.arriving.as_ref().is_some_and(|arriving| arriving.after.is_some()),
    });
    println!("{description}");
    Ok(())
}

fn run<const LEVEL: u32>(setup: Setup) -> Result<(), Box<dyn Error>> {
    let mut config = Config::new("released", &setup.addresses);
    config.options.snapshot_every = setup.snapshot_every;
    config.options.tail = setup.tail;
    config.options.store_max_mib = setup.store_max_mib;
    config.options.details.resize(setup.addresses.len(), Default::default());
    config.options.details[setup.number].listen.rpc = setup.listen;
    let runtime = tokio::runtime::Runtime::new()?;
    let directory = format!("data/{}", setup.number);
    let node = runtime.block_on(Node::<Readings<LEVEL>>::start(&config, setup.number, directory))?;
    for line in std::io::stdin().lines() {
        match runtime.block_on(answer(&node, serde_json::from_str(&line?)?)) {
            Ok(answer) => println!("{}", json!({"ok": answer})),
            Err(error) => println!("{}", json!({"error": error.to_string()})),
        }
    }
    Ok(runtime.block_on(node.stop())?)
}

fn main() -> Result<(), Box<dyn Error>> {
    match Vec::from_iter(std::env::args()).as_slice() {
        [_, verb, directory] if verb == "inspect" => inspect(Path::new(directory)),
        [_, verb, setup] if verb == "run" => {
            let setup: Setup = serde_json::from_str(setup)?;
            if setup.level == 1 { run::<1>(setup) } else { run::<2>(setup) }
        }
        _ => Err("usage: readings run SETUP | inspect DIRECTORY".into()),
    }
}
