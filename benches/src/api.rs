//! Implements the same operations for each of the three measured APIs: our HTTP API, etcd's JSON
//! gateway, and etcd's gRPC API.

use crate::cluster::System;
use crate::credentials::credentials;
use crate::http::{Connection, request};
use anyhow::{Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use etcd_client::{Certificate, Client, ConnectOptions, GetOptions, KvClient, TlsOptions, Txn, TxnOp};
use serde_json::{Value, json};

/// An API of one of the two systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Api {
    Ours,
    OursTls,
    Gateway,
    Grpc,
    GatewayTls,
    GrpcTls,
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
    /// Lists all keys, linearizably and without their values.
    Keys,
    /// Writes [`BULK`] keys at once.
    Bulk,
}

/// The number of keys in an [`Operation::Bulk`]. This is the most that our nodes accept in one
/// restore request.
pub(crate) const BULK: u64 = 32;
/// The largest answer that is accepted over gRPC, in bytes.
const MESSAGE_MAX: usize = 256 << 20;

impl Api {
    /// All APIs.
    pub(crate) const ALL: [Api; 6] = [Api::Ours, Api::OursTls, Api::Gateway, Api::Grpc, Api::GatewayTls, Api::GrpcTls];

    /// The system that has this API.
    pub(crate) fn system(self) -> System {
        match self {
            Api::Ours => System::Ours,
            Api::OursTls => System::OursTls,
            Api::Gateway | Api::Grpc => System::Etcd,
            Api::GatewayTls | Api::GrpcTls => System::EtcdTls,
        }
    }

    /// The API's name in the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Api::Ours => "ours",
            Api::OursTls => "ours, TLS",
            Api::Gateway => "etcd, JSON",
            Api::Grpc => "etcd, gRPC",
            Api::GatewayTls => "etcd, JSON, TLS",
            Api::GrpcTls => "etcd, gRPC, TLS",
        }
    }
}

/// A client of one API. An HTTP client has a connection of its own; several gRPC clients may share
/// a connection.
pub(crate) enum Caller {
    Ours(Connection),
    Gateway(Connection),
    Grpc(Box<KvClient>),
}

/// Connects `clients` callers to the node at `address`. Over gRPC, they share `channels`
/// connections.
pub(crate) async fn callers(api: Api, address: &str, clients: usize, channels: usize) -> Result<Vec<Caller>> {
    let mut callers = Vec::with_capacity(clients);
    let mut shared = Vec::new();
    for number in 0..clients {
        let encrypts = api.system().encrypts();
        callers.push(match api {
            Api::Ours | Api::OursTls => Caller::Ours(Connection::open(address, encrypts).await?),
            Api::Gateway | Api::GatewayTls => Caller::Gateway(Connection::open(address, encrypts).await?),
            Api::Grpc | Api::GrpcTls => {
                if shared.len() < channels {
                    let client = if encrypts {
                        let authority = Certificate::from_pem(&credentials()?.ca);
                        let tls = TlsOptions::new().ca_certificate(authority).domain_name("localhost");
                        let options = ConnectOptions::new().with_tls(tls);
                        Client::connect([format!("https://{address}")], Some(options)).await?
                    } else {
                        Client::connect([format!("http://{address}")], None).await?
                    };
                    shared.push(client.kv_client().max_decoding_message_size(MESSAGE_MAX));
                }
                Caller::Grpc(Box::new(shared[number % channels].clone()))
            }
        });
    }
    Ok(callers)
}

impl Caller {
    /// Carries out `operation` on the key number `key`, with the value `val`. Fails unless the
    /// operation was done. Returns the size of the answer in bytes.
    pub(crate) async fn call(&mut self, operation: Operation, key: u64, val: &str) -> Result<usize> {
        match self {
            Caller::Ours(connection) => ok(connection.exchange(&to_ours(operation, key, val)).await?),
            Caller::Gateway(connection) => ok(connection.exchange(&to_gateway(operation, key, val)).await?),
            Caller::Grpc(client) => by_grpc(client, operation, key, val).await,
        }
    }
}

fn ok((status, body): (u16, &[u8])) -> Result<usize> {
    if status != 200 {
        bail!("{status}: {}", String::from_utf8_lossy(body).trim());
    }
    Ok(body.len())
}

/// The minimum size in bytes of a correct answer to `operation`, if the store holds `keys` keys and
/// each value is `bytes` bytes long.
pub(crate) fn least(operation: Operation, keys: u64, bytes: usize) -> usize {
    match operation {
        Operation::Put | Operation::Bulk => 0,
        Operation::Read | Operation::LocalRead => bytes,
        Operation::Keys => (0..keys).map(|key| name(key).len()).sum(),
    }
}

fn name(key: u64) -> String {
    format!("key/{key:08}")
}

fn to_ours(operation: Operation, key: u64, val: &str) -> Vec<u8> {
    let path = format!("/kvstore/{}", name(key));
    match operation {
        Operation::Put => request("PUT", &path, &format!("{{\"val\":\"{val}\"}}")),
        Operation::Read => request("GET", &path, ""),
        Operation::LocalRead => request("GET", &format!("{path}?consistency=local"), ""),
        Operation::Keys => request("GET", "/kvstore/?prefix=key/", ""),
        Operation::Bulk => {
            let entries: Vec<Value> =
                (key..key + BULK).map(|key| json!({ "key": name(key), "val": val, "ver": 1 })).collect();
            request("POST", "/restore", &json!({ "entries": entries }).to_string())
        }
    }
}

fn to_gateway(operation: Operation, key: u64, val: &str) -> Vec<u8> {
    let code = |text: &str| STANDARD.encode(text);
    let one = code(&name(key));
    let put = |body: String| request("POST", "/v3/kv/put", &body);
    let range = |body: String| request("POST", "/v3/kv/range", &body);
    match operation {
        Operation::Put => put(format!("{{\"key\":\"{one}\",\"value\":\"{}\"}}", code(val))),
        Operation::Read => range(format!("{{\"key\":\"{one}\"}}")),
        Operation::LocalRead => range(format!("{{\"key\":\"{one}\",\"serializable\":true}}")),
        // etcd selects a prefix by a range that ends at the prefix with its last byte incremented.
        Operation::Keys => {
            range(format!("{{\"key\":\"{}\",\"range_end\":\"{}\",\"keys_only\":true}}", code("key/"), code("key0")))
        }
        Operation::Bulk => {
            let puts: Vec<Value> = (key..key + BULK)
                .map(|key| json!({ "requestPut": { "key": code(&name(key)), "value": code(val) } }))
                .collect();
            request("POST", "/v3/kv/txn", &json!({ "success": puts }).to_string())
        }
    }
}

async fn by_grpc(client: &mut KvClient, operation: Operation, key: u64, val: &str) -> Result<usize> {
    let (from, options) = match operation {
        Operation::Put => {
            client.put(name(key), val, None).await?;
            return Ok(0);
        }
        Operation::Bulk => {
            let puts: Vec<TxnOp> = (key..key + BULK).map(|key| TxnOp::put(name(key), val, None)).collect();
            client.txn(Txn::new().and_then(puts)).await?;
            return Ok(0);
        }
        Operation::Read => (name(key), None),
        Operation::LocalRead => (name(key), Some(GetOptions::new().with_serializable())),
        Operation::Keys => ("key/".into(), Some(GetOptions::new().with_prefix().with_keys_only())),
    };
    let answer = client.get(from, options).await?;
    Ok(answer.kvs().iter().map(|entry| entry.key().len() + entry.value().len()).sum())
}
