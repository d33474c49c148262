//! Implements the same operations for the two measured protocols: etcd's gRPC API, which both
//! stores serve, and our HTTP API.

use crate::credentials::credentials;
use crate::http::{Connection, request};
use crate::light::CONNECTIONS;
use anyhow::{Context, Result, ensure};
use etcd_client::{Certificate, Client, ConnectOptions, GetOptions, KvClient, ResponseHeader, TlsOptions, Txn, TxnOp};
use std::ops::Range;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};

/// The prefix of all keys that are written.
pub(crate) const PREFIX: &str = "key/";
/// The first key after those with [`PREFIX`].
pub(crate) const PREFIX_END: &str = "key0";
/// The largest answer that is accepted over gRPC, in bytes.
pub(crate) const MESSAGE_MAX: usize = 256 << 20;
/// The maximum total size of the values in a request that writes several keys, in bytes.
const BULK_BYTES: usize = 256 << 10;

/// How a client talks to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Grpc,
    Http,
}

/// Returns how many values of `bytes` bytes fit into one call of [`Caller::put_all`].
pub(crate) fn values_per_request(bytes: usize) -> u64 {
    // etcd allows 128 operations in a transaction.
    (BULK_BYTES / bytes.max(1)).clamp(1, 128) as u64
}

/// Returns the gRPC URL of the node at `address`, and the TLS options if `tls` is set.
fn endpoint(tls: bool, address: &str) -> Result<(String, Option<TlsOptions>)> {
    if !tls {
        return Ok((format!("http://{address}"), None));
    }
    let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(&credentials()?.ca)).domain_name("localhost");
    Ok((format!("https://{address}"), Some(tls)))
}

/// Like [`endpoint`], but returns the options in the form that [`Client::connect`] takes.
pub(crate) fn options(tls: bool, address: &str) -> Result<(String, ConnectOptions)> {
    let (url, tls) = endpoint(tls, address)?;
    Ok((url, tls.into_iter().fold(ConnectOptions::new(), ConnectOptions::with_tls)))
}

/// Connects an `etcd-client` client, which gets its own connection.
pub(crate) async fn connect(tls: bool, address: &str) -> Result<Client> {
    let (url, options) = options(tls, address)?;
    Ok(Client::connect([url], Some(options)).await?)
}

/// Opens a raw gRPC connection, and waits until it is ready for a call. It is used for calls that
/// `etcd-client` lacks or makes too slowly.
pub(crate) async fn grpc(tls: bool, address: &str) -> Result<Grpc<Channel>> {
    let (url, tls) = endpoint(tls, address)?;
    let mut endpoint = Endpoint::from_shared(url)?;
    if let Some(tls) = tls {
        endpoint = endpoint.tls_config(tls)?;
    }
    let mut client = Grpc::new(endpoint.connect().await?);
    client.ready().await?;
    Ok(client)
}

/// Returns the store's revision from a response header.
pub(crate) fn revision(header: Option<&ResponseHeader>) -> Result<i64> {
    Ok(header.context("a response has no header")?.revision())
}

/// A client of one API. An HTTP client has a connection of its own; several gRPC clients may share
/// a connection.
pub(crate) enum Caller {
    Http(Connection),
    Grpc(Box<KvClient>),
}

/// Connects `clients` callers to the node at `address`. Over gRPC, they share [`CONNECTIONS`]
/// connections.
pub(crate) async fn callers(protocol: Protocol, tls: bool, address: &str, clients: usize) -> Result<Vec<Caller>> {
    let mut callers = Vec::with_capacity(clients);
    let mut shared = Vec::new();
    for number in 0..clients {
        callers.push(match protocol {
            Protocol::Http => Caller::Http(Connection::open(address, tls).await?),
            Protocol::Grpc => {
                if shared.len() < CONNECTIONS {
                    shared.push(connect(tls, address).await?.kv_client().max_decoding_message_size(MESSAGE_MAX));
                }
                Caller::Grpc(Box::new(shared[number % CONNECTIONS].clone()))
            }
        });
    }
    Ok(callers)
}

impl Caller {
    /// Writes `val` to the key number `key`.
    pub(crate) async fn put(&mut self, key: u64, val: &str) -> Result<()> {
        match self {
            Caller::Http(connection) => {
                exchange(connection, "PUT", &path(key), &format!("{{\"val\":\"{val}\"}}")).await?;
            }
            Caller::Grpc(client) => drop(client.put(name(key), val, None).await?),
        }
        Ok(())
    }

    /// Writes `val` to all `keys` in one request.
    pub(crate) async fn put_all(&mut self, keys: Range<u64>, val: &str) -> Result<()> {
        let Caller::Grpc(client) = self else { unreachable!("the store is filled over gRPC") };
        let puts: Vec<TxnOp> = keys.map(|key| TxnOp::put(name(key), val, None)).collect();
        client.txn(Txn::new().and_then(puts)).await?;
        Ok(())
    }

    /// Reads a key, linearizably, and returns the size of the answer in bytes.
    pub(crate) async fn read(&mut self, key: u64) -> Result<usize> {
        match self {
            Caller::Http(connection) => exchange(connection, "GET", &path(key), "").await,
            Caller::Grpc(client) => range(client, name(key), None).await,
        }
    }

    /// Lists all keys without their values, and returns the size of the answer in bytes.
    pub(crate) async fn keys(&mut self) -> Result<usize> {
        match self {
            Caller::Http(connection) => exchange(connection, "GET", &format!("/kvstore/?prefix={PREFIX}"), "").await,
            Caller::Grpc(client) => {
                range(client, PREFIX.into(), Some(GetOptions::new().with_prefix().with_keys_only())).await
            }
        }
    }
}

/// Returns the name of the key number `key`. Names sort in the same order as their numbers.
pub(crate) fn name(key: u64) -> String {
    format!("{PREFIX}{key:08}")
}

fn path(key: u64) -> String {
    format!("/kvstore/{PREFIX}{key:08}")
}

async fn exchange(connection: &mut Connection, method: &str, path: &str, body: &str) -> Result<usize> {
    let (status, body) = connection.exchange(&request(method, path, body)).await?;
    ensure!(status == 200, "{status}: {}", String::from_utf8_lossy(body).trim());
    Ok(body.len())
}

async fn range(client: &mut KvClient, from: String, options: Option<GetOptions>) -> Result<usize> {
    let answer = client.get(from, options).await?;
    Ok(answer.kvs().iter().map(|entry| entry.key().len() + entry.value().len()).sum())
}
