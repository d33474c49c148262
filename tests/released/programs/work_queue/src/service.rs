//! Serves clients on a Unix socket in the node's data directory. A real service would replace this
//! module with its own API.

#![allow(clippy::disallowed_methods, reason = "this code is the program around the node, and is not simulated")]

use crate::{Result, USAGE};
use paxos_embed::{COMMAND_MAX, Handle, Node};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::{JoinSet, spawn_blocking};
use work_queue::WorkQueue;

const SOCKET: &str = "clients.socket";
const CLIENTS_MAX: usize = 256;

/// Carries out one request, given as command-line words, and returns the text of the answer.
async fn handle_request(node: &Handle<WorkQueue>, request: &[&str]) -> Result<String> {
    Ok(match *request {
        ["write", command] => serde_json::to_string(&node.write(serde_json::from_str(command)?).await?)?,
        ["waiting"] => node.read(()).await?.to_string(),
        ["health"] => format!("{:?}", *node.health().borrow()),
        ["members"] => format_members(node),
        ["settled"] => {
            // After a linearizable read, the node knows of all earlier changes.
            node.read(()).await?;
            let mut states = node.states();
            while !node.members().iter().all(|member| member.is_voter) {
                states.changed().await?;
            }
            format_members(node)
        }
        ["add", address] => node.add(address).await?.to_string(),
        ["replace", number, address] => node.replace(number.parse()?, address).await?.to_string(),
        ["remove", number] => node.remove(number.parse()?).await.map(|()| "removed".into())?,
        ["backup", file] => {
            let backup = node.backup().await?;
            let file = file.to_owned();
            spawn_blocking(move || backup.save(file)).await?.map(|()| "saved".into())?
        }
        _ => return Err(USAGE.into()),
    })
}

fn format_members(node: &Handle<WorkQueue>) -> String {
    let role = |is_voter| if is_voter { "voter" } else { "learner" };
    Vec::from_iter(
        node.members().iter().map(|member| format!("{} {} {}", member.number, member.address, role(member.is_voter))),
    )
    .join("\n")
}

/// Serves clients until the node ends, a client sends `stop`, or Ctrl-C is pressed.
pub(crate) async fn serve(node: Node<WorkQueue>, data: &str) -> Result<()> {
    let handle = node.handle();
    let path = Path::new(data).join(SOCKET);
    let mut clients = JoinSet::new();
    // This node has locked the directory, so an existing socket file is left over from an earlier
    // run.
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    println!("node {} serves at {}", handle.number(), path.display());
    loop {
        tokio::select! {
            client = listener.accept(), if clients.len() < CLIENTS_MAX => {
                clients.spawn(serve_client(handle.clone(), client?.0));
            }
            Some(served) = clients.join_next() => match served? {
                Ok(Some(client)) => return reply(client, node.stop().await.map(|()| "stopped".into())).await,
                Ok(None) => {}
                Err(error) => eprintln!("serving a client failed: {error}"),
            },
            why = handle.ended() => return Err(why.to_string().into()),
            _ = tokio::signal::ctrl_c() => return Ok(node.stop().await?),
        }
    }
}

/// Reads and answers one request. If the request is `stop`, returns the connection unanswered, so
/// that the caller can stop the node and then reply.
async fn serve_client(node: Handle<WorkQueue>, mut client: UnixStream) -> Result<Option<UnixStream>> {
    let mut request = Vec::new();
    (&mut client).take(2 * COMMAND_MAX as u64).read_to_end(&mut request).await?;
    let words: Vec<String> = serde_json::from_slice(&request)?;
    if words == ["stop"] {
        return Ok(Some(client));
    }
    let words = Vec::from_iter(words.iter().map(String::as_str));
    reply(client, handle_request(&node, &words).await).await.map(|()| None)
}

async fn reply(mut client: UnixStream, answer: std::result::Result<String, impl ToString>) -> Result<()> {
    Ok(client.write_all(&serde_json::to_vec(&answer.map_err(|error| error.to_string()))?).await?)
}

/// Sends a request to the node that runs on the directory `data`.
pub(crate) fn ask(data: impl AsRef<Path>, request: &[&str]) -> Result<String> {
    let node = std::os::unix::net::UnixStream::connect(data.as_ref().join(SOCKET));
    let node =
        node.map_err(|error| format!("no node is running in the directory {}: {error}", data.as_ref().display()))?;
    serde_json::to_writer(&node, request)?;
    node.shutdown(std::net::Shutdown::Write)?;
    Ok(serde_json::from_reader::<_, std::result::Result<String, String>>(&node)??)
}
