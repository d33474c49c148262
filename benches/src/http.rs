//! A small client for HTTP/1.1. It takes little processor time for each request, so that it hardly
//! disturbs the servers on the same machine.

use crate::credentials::credentials;
use anyhow::{Context, Result, bail};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const READ_BYTES: usize = 16 << 10;
const HEADERS_MAX: usize = 32;
/// The largest answer that is accepted, in bytes. A listing of all keys is smaller.
const ANSWER_MAX: usize = 256 << 20;

/// A connection, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// An HTTP/1.1 connection that carries one request at a time.
pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    /// The bytes of the current response that have arrived so far.
    answer: Vec<u8>,
    /// The reassembled body of a chunked response.
    body: Vec<u8>,
}

/// How an answer marks the end of its body.
enum BodyLength {
    Bytes(usize),
    Chunked,
}

/// Encodes a request.
pub(crate) fn request(method: &str, path: &str, body: &str) -> Vec<u8> {
    format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// Connects to `address`, which is `HOST:PORT`. With TLS, offers the application protocol `alpn` in
/// the handshake.
pub(crate) async fn dial(address: &str, tls: bool, alpn: Option<&[u8]>) -> Result<Box<dyn Stream>> {
    let stream = TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
    stream.set_nodelay(true)?;
    if !tls {
        return Ok(Box::new(stream));
    }
    let mut config = credentials()?.client.clone();
    config.alpn_protocols.extend(alpn.map(Vec::from));
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect("localhost".try_into()?, stream).await?))
}

impl Connection {
    /// Connects to `address`, which is `HOST:PORT`.
    pub(crate) async fn open(address: &str, tls: bool) -> Result<Connection> {
        let stream = dial(address, tls, None).await?;
        Ok(Connection { stream, answer: Vec::with_capacity(READ_BYTES), body: Vec::new() })
    }

    /// Sends `request`, and returns the status and the body of the answer.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> Result<(u16, &[u8])> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        self.answer.clear();
        let Head { status, body_start: begin, length } = loop {
            self.read().await?;
            if let Some(head) = parse_head(&self.answer)? {
                break head;
            }
        };
        match length {
            BodyLength::Bytes(length) => {
                while self.answer.len() < begin + length {
                    self.read().await?;
                }
                Ok((status, &self.answer[begin..begin + length]))
            }
            BodyLength::Chunked => {
                self.read_chunks(begin).await?;
                Ok((status, &self.body))
            }
        }
    }

    /// Reads a chunked body into `self.body`. The first chunk starts at `offset` in `self.answer`.
    async fn read_chunks(&mut self, mut offset: usize) -> Result<()> {
        self.body.clear();
        loop {
            match httparse::parse_chunk_size(&self.answer[offset..]) {
                Ok(httparse::Status::Complete((size_line_bytes, size))) => {
                    let begin = offset + size_line_bytes;
                    let size = usize::try_from(size)?;
                    if size > ANSWER_MAX {
                        bail!("a response chunk of {size} bytes is too large");
                    }
                    // A line break follows each chunk, even the last one, which is empty.
                    let end = begin + size + 2;
                    while self.answer.len() < end {
                        self.read().await?;
                    }
                    self.body.extend_from_slice(&self.answer[begin..begin + size]);
                    offset = end;
                    if size == 0 {
                        return Ok(());
                    }
                }
                Ok(httparse::Status::Partial) => self.read().await?,
                Err(error) => bail!("a response has a malformed chunk: {error}"),
            }
        }
    }

    async fn read(&mut self) -> Result<()> {
        if self.answer.len() > ANSWER_MAX {
            bail!("a response is larger than {ANSWER_MAX} bytes");
        }
        self.answer.reserve(READ_BYTES);
        if self.stream.read_buf(&mut self.answer).await? == 0 {
            bail!("the connection was closed");
        }
        Ok(())
    }
}

/// What the client needs from the status line and the headers of a response.
struct Head {
    status: u16,
    /// The offset of the body from the start of the response, in bytes.
    body_start: usize,
    length: BodyLength,
}

/// Parses the head of the response in `bytes`. Returns `None` if it has not arrived completely.
fn parse_head(bytes: &[u8]) -> Result<Option<Head>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(begin) = response.parse(bytes)? else { return Ok(None) };
    let mut length = BodyLength::Bytes(0);
    for header in response.headers.iter() {
        if header.name.eq_ignore_ascii_case("content-length") {
            length = BodyLength::Bytes(std::str::from_utf8(header.value)?.trim().parse()?);
        } else if header.name.eq_ignore_ascii_case("transfer-encoding") {
            length = BodyLength::Chunked;
        }
    }
    let status = response.code.context("a response has no HTTP status")?;
    Ok(Some(Head { status, body_start: begin, length }))
}
