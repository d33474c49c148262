//! A connection that is either plain or encrypted, behind one interface.

use crate::host::Stream;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf, split};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Tests for the first three bytes of a connection, which all pass if it begins with a TLS
/// handshake of any version. Unencrypted traffic never passes all three. An HTTP request starts
/// with a letter. A peer's first message starts with its length, and a length with these bytes
/// would exceed the size limit.
const TLS_HANDSHAKE_PREFIX: [fn(u8) -> bool; 3] = [|byte| byte == 0x16, |byte| byte == 3, |byte| byte > 0];

/// A stream whose first bytes may have been read ahead to detect TLS. Reads return these bytes
/// first.
#[derive(Debug)]
pub struct PeekedStream<S> {
    peeked_bytes: [u8; TLS_HANDSHAKE_PREFIX.len()],
    /// The range of `peeked_bytes` that was read ahead and has not yet been returned to the reader.
    unread: std::ops::Range<usize>,
    stream: S,
}

impl<S: AsyncRead + Unpin> PeekedStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        PeekedStream { peeked_bytes: [0; TLS_HANDSHAKE_PREFIX.len()], unread: 0..0, stream }
    }

    /// Reads up to three bytes ahead, and returns whether they begin a TLS handshake.
    pub(super) async fn starts_with_tls_handshake(&mut self) -> io::Result<bool> {
        for (index, matches_handshake) in TLS_HANDSHAKE_PREFIX.iter().enumerate() {
            self.peeked_bytes[index] = self.stream.read_u8().await?;
            self.unread.end = index + 1;
            if !matches_handshake(self.peeked_bytes[index]) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PeekedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let count = self.unread.len().min(buffer.remaining());
        let begin = self.unread.start;
        buffer.put_slice(&self.peeked_bytes[begin..begin + count]);
        self.unread.start += count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PeekedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// A connection, encrypted or not.
#[derive(Debug)]
pub enum MaybeTlsStream<S> {
    /// A connection without TLS.
    Plain(PeekedStream<S>),
    /// A connection whose TLS handshake has succeeded.
    Encrypted(Box<TlsStream<PeekedStream<S>>>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> MaybeTlsStream<S> {
    /// Wraps `stream` without encryption.
    pub fn plain(stream: S) -> Self {
        MaybeTlsStream::Plain(PeekedStream::new(stream))
    }

    /// Returns the certificate chain that the other side presented.
    pub(crate) fn peer_certificates(&self) -> Option<Vec<CertificateDer<'static>>> {
        match self {
            MaybeTlsStream::Plain(_) => None,
            MaybeTlsStream::Encrypted(stream) => stream.get_ref().1.peer_certificates().map(<[_]>::to_vec),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for MaybeTlsStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            MaybeTlsStream::Encrypted(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for MaybeTlsStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            MaybeTlsStream::Encrypted(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            MaybeTlsStream::Encrypted(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            MaybeTlsStream::Encrypted(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            MaybeTlsStream::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, bytes),
            MaybeTlsStream::Encrypted(stream) => Pin::new(stream).poll_write_vectored(cx, bytes),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            MaybeTlsStream::Plain(stream) => stream.is_write_vectored(),
            MaybeTlsStream::Encrypted(stream) => stream.is_write_vectored(),
        }
    }
}

/// The read half of a connection.
#[derive(Debug)]
pub(crate) enum MaybeTlsReadHalf {
    Plain(OwnedReadHalf),
    Simulated(Stream),
    Encrypted(ReadHalf<TlsStream<PeekedStream<Stream>>>),
}

/// The write half of a connection.
#[derive(Debug)]
pub(crate) enum MaybeTlsWriteHalf {
    Plain(OwnedWriteHalf),
    Simulated(Stream),
    Encrypted(WriteHalf<TlsStream<PeekedStream<Stream>>>),
}

impl MaybeTlsStream<Stream> {
    pub(crate) fn socket(&self) -> &Stream {
        match self {
            MaybeTlsStream::Plain(peeked) => &peeked.stream,
            MaybeTlsStream::Encrypted(stream) => &stream.get_ref().0.stream,
        }
    }

    /// Splits the connection into its read and write halves. Bytes that were read ahead must
    /// already have been consumed.
    pub(crate) fn into_halves(self) -> (MaybeTlsReadHalf, MaybeTlsWriteHalf) {
        match self {
            MaybeTlsStream::Plain(PeekedStream { stream: Stream::Real(socket), .. }) => {
                let (read, write) = socket.into_split();
                (MaybeTlsReadHalf::Plain(read), MaybeTlsWriteHalf::Plain(write))
            }
            MaybeTlsStream::Plain(PeekedStream { stream: Stream::Simulated(stream), .. }) => {
                let read = MaybeTlsReadHalf::Simulated(Stream::Simulated(stream.clone()));
                (read, MaybeTlsWriteHalf::Simulated(Stream::Simulated(stream)))
            }
            MaybeTlsStream::Encrypted(stream) => {
                let (read, write) = split(*stream);
                (MaybeTlsReadHalf::Encrypted(read), MaybeTlsWriteHalf::Encrypted(write))
            }
        }
    }
}

impl AsyncRead for MaybeTlsReadHalf {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            MaybeTlsReadHalf::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            MaybeTlsReadHalf::Simulated(stream) => Pin::new(stream).poll_read(cx, buffer),
            MaybeTlsReadHalf::Encrypted(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

/// The result of [`MaybeTlsWriteHalf::try_write`].
pub(crate) struct PartialWrite {
    /// The number of bytes that were accepted.
    pub(crate) accepted_bytes: usize,
    /// Whether all accepted bytes were flushed to the socket.
    pub(crate) is_flushed: bool,
}

impl MaybeTlsWriteHalf {
    /// Writes without blocking. To finish, call [`MaybeTlsWriteHalf::write_all`] with the bytes
    /// that were not accepted; it also flushes the accepted ones.
    pub(crate) fn try_write(&mut self, bytes: &[u8]) -> PartialWrite {
        let stream: &mut (dyn AsyncWrite + Unpin) = match self {
            MaybeTlsWriteHalf::Plain(stream) => {
                return PartialWrite { accepted_bytes: stream.try_write(bytes).unwrap_or(0), is_flushed: true };
            }
            MaybeTlsWriteHalf::Simulated(stream) => stream,
            MaybeTlsWriteHalf::Encrypted(stream) => stream,
        };
        let mut cx = Context::from_waker(Waker::noop());
        let mut count = 0;
        while count < bytes.len()
            && let Poll::Ready(Ok(written @ 1..)) = Pin::new(&mut *stream).poll_write(&mut cx, &bytes[count..])
        {
            count += written;
        }
        let is_flushed = matches!(Pin::new(stream).poll_flush(&mut cx), Poll::Ready(Ok(())));
        PartialWrite { accepted_bytes: count, is_flushed }
    }

    /// Writes all of `bytes`, and flushes any data that an earlier call left in the TLS buffer.
    pub(crate) async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            MaybeTlsWriteHalf::Plain(stream) => stream.write_all(bytes).await,
            MaybeTlsWriteHalf::Simulated(stream) => stream.write_all(bytes).await,
            MaybeTlsWriteHalf::Encrypted(stream) => {
                stream.write_all(bytes).await?;
                stream.flush().await
            }
        }
    }
}

impl From<OwnedWriteHalf> for MaybeTlsWriteHalf {
    fn from(stream: OwnedWriteHalf) -> Self {
        MaybeTlsWriteHalf::Plain(stream)
    }
}
