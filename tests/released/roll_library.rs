//! One node of a service whose commands and items have floats in `Json`. `roll_library.py` builds
//! it with the released library and with the present one.
//!
//! The arguments are the node's number and the addresses of all nodes. Each line of the input is a
//! request, and gets one line of output.

use paxos_embed::{Config, Hosted, Json, Node, StateMachine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::error::Error;

/// The bits of a float, which is what serde sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "f64", into = "f64")]
struct Float(u64);

impl From<f64> for Float {
    fn from(float: f64) -> Float {
        Float(float.to_bits())
    }
}

impl From<Float> for f64 {
    fn from(float: Float) -> f64 {
        f64::from_bits(float.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Command {
    InJson(Json<Float>),
    Plain(Float),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Floats(BTreeMap<u64, Json<Float>>);

impl StateMachine for Floats {
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = Vec<u64>;
    type Place = u64;
    type Item = Json<Float>;

    fn apply(&mut self, (Command::InJson(Json(float)) | Command::Plain(float)): &Command) {
        self.put(self.0.len() as u64, Json(*float));
    }

    fn query(&self, (): &()) -> Vec<u64> {
        self.0.values().map(|Json(Float(bits))| *bits).collect()
    }

    fn items(&self, after: Option<&u64>) -> impl Iterator<Item = (u64, Json<Float>)> {
        self.0.range(after.map_or(0, |place| place + 1)..).map(|(place, float)| (*place, *float))
    }

    fn put(&mut self, place: u64, float: Json<Float>) {
        self.0.insert(place, float);
    }
}

impl Hosted for Floats {
    const NAME: &'static str = "floats";

    fn probe() {}
}

async fn answer(node: &Node<Floats>, request: &str) -> Result<String, Box<dyn Error>> {
    Ok(match request.split_once(' ') {
        Some(("json", bits)) => format!("{:?}", node.write(Command::InJson(Json(Float(bits.parse()?)))).await?),
        Some(("plain", bits)) => format!("{:?}", node.write(Command::Plain(Float(bits.parse()?))).await?),
        _ if request == "read" => format!("{:?}", node.read(()).await?),
        _ if request == "snapshot" => node.status().borrow().snapshot.to_string(),
        _ => format!("unknown request: {request}"),
    })
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let mut config = Config::new("roll", &arguments[1..]);
    config.options.snapshot_every = 16;
    config.options.tail = 0;
    let runtime = tokio::runtime::Runtime::new()?;
    let node = runtime.block_on(Node::start(&config, arguments[0].parse()?, format!("data{}", arguments[0])))?;
    for request in std::io::stdin().lines() {
        println!("{}", runtime.block_on(answer(&node, &request?)).unwrap_or_else(|error| error.to_string()));
    }
    Ok(runtime.block_on(node.stop())?)
}
