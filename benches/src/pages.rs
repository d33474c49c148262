//! Lists all keys with their values as Kubernetes does: in pages, all at the revision of the first.

use crate::api::{MESSAGE_MAX, PREFIX, PREFIX_END, connect, name, revision};
use crate::cluster::Cluster;
use crate::load::REQUEST_TIME;
use crate::meter::{Measured, Meter};
use anyhow::{Context, Result, ensure};
use etcd_client::{GetOptions, KeyValue, KvClient};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The number of keys in a page.
const PAGE: i64 = 500;

/// Measures the pages of whole listings, for at least `time`. The store must hold `keys` keys with
/// values of `bytes` bytes.
pub(crate) async fn listings(cluster: &Cluster, keys: u64, bytes: usize, time: Duration) -> Result<Measured> {
    let mut client = client(cluster).await?;
    let meter = Meter::start(cluster)?;
    let begin = Instant::now();
    let mut latencies = Vec::new();
    while begin.elapsed() < time {
        let check = |entry: &KeyValue| {
            ensure!(entry.value().len() == bytes, "a page with a wrong value");
            Ok(())
        };
        latencies.extend(list(&mut client, GetOptions::new().with_limit(PAGE), keys, check).await?);
    }
    let mut measured = meter.stop(cluster)?;
    measured.record(&latencies)?;
    Ok(measured)
}

/// The revision at which each of the store's `keys` keys was last written.
pub(crate) async fn mod_revisions(cluster: &Cluster, keys: u64) -> Result<Vec<i64>> {
    let mut revisions = Vec::new();
    let keep = |entry: &KeyValue| {
        revisions.push(entry.mod_revision());
        Ok(())
    };
    list(&mut client(cluster).await?, GetOptions::new().with_keys_only().with_limit(10 * PAGE), keys, keep).await?;
    Ok(revisions)
}

/// A client of the leader that accepts large answers.
pub(crate) async fn client(cluster: &Cluster) -> Result<KvClient> {
    Ok(connect(cluster.has_tls(), cluster.address()).await?.kv_client().max_decoding_message_size(MESSAGE_MAX))
}

/// Passes each entry to `visit`, and returns the latency of each page. Fails unless the listing has
/// exactly the keys numbered below `keys`.
async fn list(
    client: &mut KvClient,
    options: GetOptions,
    keys: u64,
    mut visit: impl FnMut(&KeyValue) -> Result<()>,
) -> Result<Vec<Duration>> {
    // The revision 0 asks for the current one.
    let mut from = PREFIX.as_bytes().to_vec();
    let mut at = 0;
    let mut listed = 0;
    let mut latencies = Vec::new();
    loop {
        let sent = Instant::now();
        let request = client.get(from, Some(options.clone().with_range(PREFIX_END).with_revision(at)));
        let page = timeout(REQUEST_TIME, request).await.context("a page takes too long")??;
        latencies.push(sent.elapsed());
        if at == 0 {
            at = revision(page.header())?;
        }
        page.kvs().iter().try_for_each(&mut visit)?;
        let last = page.kvs().last().context("an empty page")?.key();
        listed += page.kvs().len() as u64;
        ensure!(last == name(listed - 1).as_bytes(), "a listing skips or repeats a key");
        if !page.more() {
            ensure!(listed == keys, "a listing has {listed} of {keys} keys");
            return Ok(latencies);
        }
        from = [last, &[0]].concat();
    }
}
