//! Implements the same operations for the two measured protocols: etcd's gRPC API, which both
//! stores serve, and our HTTP API.

use crate::cluster::System;
use crate::credentials::credentials;
use crate::http::{Connection, request};
use anyhow::{Context, Result, bail, ensure};
use etcd_client::{
    Certificate, Client, Compare, CompareOp, ConnectOptions, GetOptions, KvClient, ResponseHeader, TlsOptions, Txn,
    TxnOp,
};
use serde_json::{Value, json};
use std::ops::Range;

/// The prefix of all keys that are written.
pub(crate) const PREFIX: &str = "key/";
/// The first key after those with [`PREFIX`].
pub(crate) const PREFIX_END: &str = "key0";
/// The largest answer that is accepted over gRPC, in bytes.
pub(crate) const MESSAGE_MAX: usize = 256 << 20;
/// The most bytes of values in a request that writes several keys.
const BULK_BYTES: usize = 256 << 10;

/// How a client talks to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Grpc,
    Http,
}

/// A system, and the protocol through which it is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Api {
    pub(crate) system: System,
    pub(crate) protocol: Protocol,
}

/// An operation of a client. A key is a number here, and has the same name in both systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Writes a key.
    Put,
    /// Reads a key, linearizably.
    Read,
    /// Reads a key from the node's own state, without a quorum.
    LocalRead,
    /// Writes a key as Kubernetes does: only if its revision is the one that the client knows.
    Update,
    /// Lists all keys, linearizably and without their values.
    Keys,
}

impl Api {
    pub(crate) const fn grpc(system: System) -> Api {
        Api { system, protocol: Protocol::Grpc }
    }

    pub(crate) const fn http(system: System) -> Api {
        Api { system, protocol: Protocol::Http }
    }

    /// The API for benchmarks that do not compare APIs: gRPC, if `system` serves it.
    pub(crate) fn of(system: System) -> Api {
        if system == System::OursLevel1 { Api::http(system) } else { Api::grpc(system) }
    }

    /// The API's name in the report.
    pub(crate) fn name(self) -> String {
        let protocol = match self.protocol {
            Protocol::Grpc => "gRPC",
            Protocol::Http => "HTTP",
        };
        match self.system.name().split_once(", ") {
            Some((store, variant)) => format!("{store}, {protocol}, {variant}"),
            None => format!("{}, {protocol}", self.system.name()),
        }
    }

    /// How many values of `bytes` bytes [`Caller::put_all`] takes at once.
    pub(crate) fn bulk(self, bytes: usize) -> u64 {
        // etcd's limit for a transaction, and ours for a request of a restore.
        let most = if self.protocol == Protocol::Grpc { 128 } else { 32 };
        (BULK_BYTES / bytes).clamp(1, most) as u64
    }
}

/// The URL of the node at `address` for gRPC, and the TLS options if `system` needs them.
pub(crate) fn endpoint(system: System, address: &str) -> Result<(String, Option<TlsOptions>)> {
    if !system.encrypts() {
        return Ok((format!("http://{address}"), None));
    }
    let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(&credentials()?.ca)).domain_name("localhost");
    Ok((format!("https://{address}"), Some(tls)))
}

/// A gRPC client with a connection of its own.
pub(crate) async fn connect(system: System, address: &str) -> Result<Client> {
    let (url, tls) = endpoint(system, address)?;
    Ok(Client::connect([url], tls.map(|tls| ConnectOptions::new().with_tls(tls))).await?)
}

/// The revision of the store that an answer names.
pub(crate) fn revision(header: Option<&ResponseHeader>) -> Result<i64> {
    Ok(header.context("an answer without a header")?.revision())
}

/// A client of one API. An HTTP client has a connection of its own; several gRPC clients may share
/// a connection.
pub(crate) enum Caller {
    Http(Connection),
    Grpc(Box<KvClient>),
}

/// Connects `clients` callers to the node at `address`. Over gRPC, they share `channels`
/// connections.
pub(crate) async fn callers(api: Api, address: &str, clients: usize, channels: usize) -> Result<Vec<Caller>> {
    let mut callers = Vec::with_capacity(clients);
    let mut shared = Vec::new();
    for number in 0..clients {
        callers.push(match api.protocol {
            Protocol::Http => Caller::Http(Connection::open(address, api.system.encrypts()).await?),
            Protocol::Grpc => {
                if shared.len() < channels {
                    shared.push(connect(api.system, address).await?.kv_client().max_decoding_message_size(MESSAGE_MAX));
                }
                Caller::Grpc(Box::new(shared[number % channels].clone()))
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
        match self {
            Caller::Http(connection) => {
                let entries: Vec<Value> = keys.map(|key| json!({ "key": name(key), "val": val, "ver": 1 })).collect();
                exchange(connection, "POST", "/restore", &json!({ "entries": entries }).to_string()).await?;
            }
            Caller::Grpc(client) => {
                let puts: Vec<TxnOp> = keys.map(|key| TxnOp::put(name(key), val, None)).collect();
                client.txn(Txn::new().and_then(puts)).await?;
            }
        }
        Ok(())
    }

    /// Sends Kubernetes' transaction for an update of a key that was last written at the revision
    /// `known`. Returns the new revision, and fails if the comparison does.
    pub(crate) async fn update(&mut self, key: u64, known: i64, val: &str) -> Result<i64> {
        let Caller::Grpc(client) = self else { bail!("updates are measured only over gRPC") };
        let key = name(key);
        let transaction = Txn::new()
            .when([Compare::mod_revision(key.as_str(), CompareOp::Equal, known)])
            .and_then([TxnOp::put(key.as_str(), val, None)])
            .or_else([TxnOp::get(key.as_str(), None)]);
        let answer = client.txn(transaction).await?;
        ensure!(answer.succeeded(), "{key} does not have the revision {known} of its last write");
        revision(answer.header())
    }

    /// Reads a key, and returns the size of the answer in bytes. A `local` read needs no quorum.
    pub(crate) async fn read(&mut self, key: u64, local: bool) -> Result<usize> {
        match self {
            Caller::Http(connection) => {
                exchange(connection, "GET", &(path(key) + if local { "?consistency=local" } else { "" }), "").await
            }
            Caller::Grpc(client) => {
                range(client, name(key), local.then(|| GetOptions::new().with_serializable())).await
            }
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

/// The name of the key number `key`. Names sort as their numbers do.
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
