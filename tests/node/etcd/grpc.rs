//! A minimal gRPC client for the tests. It addresses protobuf fields by their tags, and shares no
//! code with the node.

#![allow(clippy::disallowed_methods, reason = "this code runs on real sockets only")]

use bytes::{Buf, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::http::{HeaderMap, Request};
use paxos_harness::WAIT_TIMEOUT;
pub(super) use paxos_harness::workload::protobuf::{Message, message};
use percent_encoding::percent_decode;
use std::sync::LazyLock;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(super) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(super) const WATCH: &str = "/etcdserverpb.Watch/Watch";

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime"));

fn wait<T>(future: impl Future<Output = T>) -> T {
    RUNTIME.block_on(async { tokio::time::timeout(WAIT_TIMEOUT, future).await }).expect("the node answers in time")
}

/// The status code and message with which a call ended. The code is -1 if the stream was reset.
pub(super) type Status = (i32, String);

#[derive(Clone)]
pub(super) struct Client {
    connection: SendRequest<Bytes>,
    metadata: Vec<(&'static str, String)>,
}

impl Client {
    /// Connects with a large connection window. As in gRPC's own clients, an unread stream then
    /// does not block the others.
    pub(super) fn at(address: &str) -> Client {
        Client::connect_with(address, Builder::new().initial_connection_window_size(1 << 30))
    }

    pub(super) fn connect_with(address: &str, builder: &Builder) -> Client {
        let socket = wait(TcpStream::connect(address)).unwrap();
        socket.set_nodelay(true).unwrap();
        let (connection, driver) = wait(builder.handshake(socket)).unwrap();
        RUNTIME.spawn(driver);
        Client { connection, metadata: Vec::new() }
    }

    /// Returns a client with very large flow-control windows, and a function that makes it stop
    /// reading from its socket.
    pub(super) fn connect_stallable(address: &str) -> (Client, impl FnOnce() -> std::net::TcpStream + use<>) {
        let kept = std::net::TcpStream::connect(address).unwrap();
        kept.set_nonblocking(true).unwrap();
        let socket = wait(async { TcpStream::from_std(kept.try_clone().unwrap()) }).unwrap();
        let mut builder = Builder::new();
        builder.initial_window_size(1 << 30).initial_connection_window_size(1 << 30);
        let (connection, driver) = wait(builder.handshake(socket)).unwrap();
        let driver = RUNTIME.spawn(driver);
        let stall = move || {
            driver.abort();
            kept
        };
        (Client { connection, metadata: Vec::new() }, stall)
    }

    pub(super) fn with(&self, name: &'static str, value: &str) -> Client {
        Client { metadata: [&self.metadata[..], &[(name, value.into())]].concat(), ..self.clone() }
    }

    pub(super) fn open(&self, path: &str) -> Stream {
        let request = Request::post(format!("http://node{path}")).header("content-type", "application/grpc");
        let request = self.metadata.iter().fold(request, |request, (name, value)| request.header(*name, value));
        let mut connection = wait(self.connection.clone().ready()).expect("the connection is open");
        let (head, sent) = connection.send_request(request.body(()).unwrap(), false).unwrap();
        Stream { head: Some(head), sent, body: None, buffer: BytesMut::new() }
    }

    /// Sends a plain HTTP/2 request. Returns the status, and the stream with the body.
    pub(super) fn send_plain_http(&self, method: &str, path: &str, body: &str) -> (u16, Stream) {
        let request = Request::builder().method(method).uri(format!("http://node{path}")).body(()).unwrap();
        let (head, mut sent) = wait(self.connection.clone().ready()).unwrap().send_request(request, false).unwrap();
        sent.send_data(body.to_owned().into(), true).unwrap();
        let (head, body) = wait(head).unwrap().into_parts();
        (head.status.as_u16(), Stream { head: None, sent, body: Some(body), buffer: BytesMut::new() })
    }

    /// Begins a call that has a single request message.
    pub(super) fn begin(&self, path: &str, request: Message) -> Stream {
        let mut stream = self.open(path);
        stream.send(request);
        stream.send_bytes(Vec::new(), true);
        stream
    }

    pub(super) fn call(&self, path: &str, request: Message) -> Result<Message, Status> {
        self.begin(path, request).next()
    }

    /// Puts a key, and returns the revision.
    pub(super) fn put(&self, key: &str, value: impl AsRef<[u8]>) -> i64 {
        self.call(PUT, message().with(1, key).with(2, value)).unwrap().revision()
    }

    /// Returns the keys that begin with `prefix`.
    pub(super) fn keys(&self, prefix: &str) -> Vec<String> {
        let found = self.call(RANGE, message().with(1, prefix).with(2, format!("{prefix}~"))).unwrap();
        found.all(2).iter().map(|kv| kv.text(1)).collect()
    }

    pub(super) fn grant(&self, id: i64) {
        self.call("/etcdserverpb.Lease/LeaseGrant", message().with_number(1, 600).with_number(2, id)).unwrap();
    }
}

pub(super) struct Stream {
    head: Option<ResponseFuture>,
    sent: SendStream<Bytes>,
    body: Option<RecvStream>,
    buffer: BytesMut,
}

fn status(headers: &HeaderMap) -> Option<Status> {
    let text = |name| headers.get(name).map(|value| percent_decode(value.as_bytes()).decode_utf8_lossy().into_owned());
    Some((text("grpc-status")?.parse().unwrap(), text("grpc-message").unwrap_or_default()))
}

impl Stream {
    pub(super) fn send(&mut self, message: Message) {
        self.send_bytes([&[0], &(message.0.len() as u32).to_be_bytes()[..], &message.0].concat(), false);
    }

    /// Sends raw bytes. Ignores errors, because the node may have answered and closed the stream.
    pub(super) fn send_bytes(&mut self, bytes: Vec<u8>, is_last: bool) {
        let _ = self.sent.send_data(bytes.into(), is_last);
    }

    fn data(&mut self) -> Option<Bytes> {
        let body = self.body.get_or_insert_with(|| wait(self.head.take().unwrap()).unwrap().into_body());
        let data = wait(body.data())?.unwrap();
        let _ = body.flow_control().release_capacity(data.len());
        Some(data)
    }

    /// Reads and discards the answer. Returns its length in bytes.
    pub(super) fn count_bytes(&mut self) -> usize {
        std::iter::from_fn(|| self.data()).map(|data| data.len()).sum()
    }

    pub(super) fn read_all(&mut self) -> String {
        String::from_utf8(std::iter::from_fn(|| self.data()).flatten().collect()).unwrap()
    }

    pub(super) fn read_line(&mut self) -> String {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return String::from_utf8(self.buffer.split_to(end + 1).into()).unwrap();
            }
            let data = self.data().expect("the line ends");
            self.buffer.extend(data);
        }
    }

    /// Returns the next message, or the status with which the call ended.
    pub(super) fn next(&mut self) -> Result<Message, Status> {
        let reset = |error: h2::Error| (-1, error.to_string());
        if let Some(head) = self.head.take() {
            let (head, body) = wait(head).map_err(reset)?.into_parts();
            status(&head.headers).map_or(Ok(()), Err)?;
            self.body = Some(body);
        }
        let body = self.body.as_mut().expect("the call has not ended");
        loop {
            let length = self.buffer.get(1..5).map(|mut length| length.get_u32() as usize + 5);
            if let Some(length) = length.filter(|length| *length <= self.buffer.len()) {
                return Ok(Message(self.buffer.split_to(length)[5..].into()));
            }
            let Some(data) = wait(body.data()).transpose().map_err(reset)? else {
                return Err(wait(body.trailers()).map_err(reset)?.as_ref().and_then(status).unwrap_or_default());
            };
            let _ = body.flow_control().release_capacity(data.len());
            self.buffer.extend(data);
        }
    }
}
