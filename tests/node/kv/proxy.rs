//! A test proxy between a client and a node, which can drop answers or send its own.

use paxos_harness::text;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

/// Reads one request or answer with its body.
fn message(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut byte = [0];
    while !bytes.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).ok()?;
        bytes.push(byte[0]);
    }
    let head = text(&bytes).to_lowercase();
    if head.contains("transfer-encoding: chunked") {
        while !bytes.ends_with(b"\r\n0\r\n\r\n") {
            stream.read_exact(&mut byte).ok()?;
            bytes.push(byte[0]);
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    bytes.extend(body);
    Some(bytes)
}

/// What the proxy does with a request.
pub(crate) enum ProxyAction {
    /// Forward the request and the answer.
    Forward,
    /// Forward the request, and drop the answer.
    DropAnswer,
    /// Send this answer instead of forwarding the request.
    AnswerWith(String),
}

/// Starts a proxy in front of `node`. For each request, the proxy calls `choose_action` with the
/// request's bytes, and performs the returned `ProxyAction`. Returns the proxy's address.
pub(crate) fn start_proxy(node: &str, choose_action: impl Fn(&[u8]) -> ProxyAction + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let node = node.to_owned();
    let choose_action = Arc::new(choose_action);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = client.expect("a connection");
            let node = node.clone();
            let choose_action = choose_action.clone();
            std::thread::spawn(move || {
                let mut node = TcpStream::connect(node).expect("the node listens");
                while let Some(request) = message(&mut client) {
                    let action = choose_action(&request);
                    let answer = if let ProxyAction::AnswerWith(answer) = &action {
                        answer.clone().into_bytes()
                    } else {
                        node.write_all(&request).expect("the connection takes all bytes");
                        let Some(answer) = message(&mut node) else { return };
                        answer
                    };
                    if matches!(action, ProxyAction::DropAnswer) || client.write_all(&answer).is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

pub(crate) fn is_write(request: &[u8]) -> bool {
    [&b"PUT"[..], b"POST /restore"].iter().any(|write| request.starts_with(write))
}

/// Starts a proxy in front of `node` that loses the answers to writes.
pub(crate) fn start_lossy_proxy(node: &str) -> String {
    start_proxy(node, |request| if is_write(request) { ProxyAction::DropAnswer } else { ProxyAction::Forward })
}
