//! An application that embeds a node with its own state machine, for the scenarios in this
//! directory.
//!
//! `embedded NUMBER CLIENT-ADDRESS PEER-ADDRESS...` takes the lines `ID put KEY SIZE`, `ID has KEY`
//! and `ID status`. It answers each with `ID ok ...` or `ID error ...`, in any order.

#![allow(clippy::disallowed_methods, reason = "this code runs on real sockets only")]

use paxos::embed::Hosted;
use paxos::embed::{Config, Node, Session};
use paxos_consensus::machine::StateMachine;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Texts(imbl::OrdMap<String, Arc<str>>);

impl StateMachine for Texts {
    type Command = (String, Arc<str>);
    type Reply = ();
    type Query = String;
    type Answer = bool;
    type Place = String;
    type Item = Arc<str>;

    fn apply(&mut self, (key, text): &Self::Command) {
        self.put(key.clone(), text.clone());
    }

    fn query(&self, key: &String) -> bool {
        self.0.contains_key(key)
    }

    fn items(&self, after: Option<&String>) -> impl Iterator<Item = (String, Arc<str>)> {
        let later = self.0.range((after.cloned().map_or(Unbounded, Excluded), Unbounded));
        later.map(|(key, text)| (key.clone(), text.clone()))
    }

    fn put(&mut self, key: String, text: Arc<str>) {
        self.0.insert(key, text);
    }

    fn size((key, text): &Self::Command) -> usize {
        Self::item_size(key, text)
    }

    fn reply_size((): &()) -> usize {
        0
    }

    fn item_size(key: &String, text: &Arc<str>) -> usize {
        key.len() + text.len() + 8
    }
}

impl Hosted for Texts {
    const NAME: &'static str = "texts";
}

struct Program {
    number: usize,
    node: Node<Texts>,
    /// Takes one write at a time. The others go without it.
    session: Mutex<Option<Session<Texts>>>,
}

impl Program {
    async fn answer(&self, request: &str) -> Result<String, Error> {
        Ok(match Vec::from_iter(request.split(' '))[..] {
            ["put", key, size] => {
                let command = (key.into(), "v".repeat(size.parse()?).into());
                match self.session.try_lock().as_deref_mut() {
                    Ok(Some(session)) => session.write(command).await?,
                    Ok(none) => none.insert(self.node.session().await?).write(command).await?,
                    Err(_) => self.node.write(command).await?,
                }
                String::new()
            }
            ["has", key] => self.node.read(key.into()).await?.to_string(),
            ["status"] => {
                let status = self.node.status().borrow().clone();
                format!("{} {} {}", self.number, status.leader.map_or(usize::MAX, usize::from), status.ballot.round)
            }
            _ => return Err("unknown request".into()),
        })
    }

    async fn serve(self: Arc<Self>, client: TcpStream) -> Result<(), Error> {
        client.set_nodelay(true)?;
        let (input, output) = client.into_split();
        let mut lines = BufReader::new(input).lines();
        let output = Arc::new(Mutex::new(output));
        while let Some(line) = lines.next_line().await? {
            let program = self.clone();
            let output = output.clone();
            tokio::spawn(async move {
                let (id, request) = line.split_once(' ').unwrap_or_default();
                let answer = match program.answer(request).await {
                    Ok(answer) => format!("{id} ok {answer}\n"),
                    Err(error) => format!("{id} error {error}\n"),
                };
                output.lock().await.write_all(answer.as_bytes()).await
            });
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().init();
    let [_, number, address, peers @ ..] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: embedded NUMBER CLIENT-ADDRESS PEER-ADDRESS...".into());
    };
    let number = number.parse()?;
    let config = Config { insecure: true, ..Config::new("links", peers) };
    let node = Node::start(&config, number, format!("data{number}")).await?;
    let program = Arc::new(Program { number, node, session: Mutex::default() });
    let listener = TcpListener::bind(address).await?;
    loop {
        tokio::spawn(program.clone().serve(listener.accept().await?.0));
    }
}
