//! A gRPC server that stores nothing and gives fixed answers to `Put`, `Range` and `Txn`. Its rate
//! is the limit that the client and the machine set for any store.

use crate::api::name;
use anyhow::{Result, bail};
use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use prost::Message;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tonic::codegen::Bytes;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue, Request, Response};

/// The window of HTTP/2's flow control, in bytes. It is so large that no client waits for it.
const WINDOW: u32 = 16 << 20;

/// The fields of etcd's `ResponseHeader` that the client reads.
#[derive(Message)]
struct Header {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes, tag = "5")]
    value: Vec<u8>,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, tag = "1")]
    header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

/// Without `succeeded`, this is also a `PutResponse`.
#[derive(Message)]
struct TxnResponse {
    #[prost(message, tag = "1")]
    header: Option<Header>,
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

/// The path of each call, and its answer.
type Answers = [(&'static str, Bytes); 3];

/// Serves at `address` until the process is killed. `Range` gets a value of `bytes` bytes.
pub(crate) async fn serve(address: &str, bytes: usize) -> Result<()> {
    let header = || Some(Header { revision: 1 });
    let kvs = vec![KeyValue { key: name(0), value: vec![b'v'; bytes] }];
    let answers = Arc::new([
        ("/etcdserverpb.KV/Put", framed(&TxnResponse { header: header(), succeeded: false })?),
        ("/etcdserverpb.KV/Range", framed(&RangeResponse { header: header(), kvs })?),
        ("/etcdserverpb.KV/Txn", framed(&TxnResponse { header: header(), succeeded: true })?),
    ]);
    let listener = TcpListener::bind(address).await?;
    loop {
        // An error ends a connection or resets a stream, which the client reports.
        tokio::spawn(connection(listener.accept().await?.0, answers.clone()));
    }
}

fn framed(message: &impl Message) -> Result<Bytes> {
    let length = u32::try_from(message.encoded_len())?.to_be_bytes();
    Ok([&[0][..], &length, &message.encode_to_vec()].concat().into())
}

async fn connection(stream: TcpStream, answers: Arc<Answers>) -> Result<()> {
    stream.set_nodelay(true)?;
    let handshake = Builder::new().initial_window_size(WINDOW).initial_connection_window_size(WINDOW).handshake(stream);
    let mut connection = handshake.await?;
    while let Some(accepted) = connection.accept().await {
        let (request, response) = accepted?;
        tokio::spawn(answer(request, response, answers.clone()));
    }
    Ok(())
}

async fn answer(mut request: Request<RecvStream>, mut response: SendResponse<Bytes>, all: Arc<Answers>) -> Result<()> {
    let Some((_, answer)) = all.iter().find(|(path, _)| *path == request.uri().path()) else { bail!("no such call") };
    while let Some(data) = request.body_mut().data().await {
        request.body_mut().flow_control().release_capacity(data?.len())?;
    }
    let head = Response::builder().header(CONTENT_TYPE, HeaderValue::from_static("application/grpc")).body(())?;
    let mut body = response.send_response(head, false)?;
    body.send_data(answer.clone(), false)?;
    let status = (HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"));
    Ok(body.send_trailers(HeaderMap::from_iter([status]))?)
}
