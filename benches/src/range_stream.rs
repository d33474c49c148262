//! Compares what the leader spends on one `RangeStream` of all keys with what it spends on one
//! `Range` of them.

use crate::api::{PREFIX, name};
use crate::cluster::Cluster;
use crate::figures::{Figure, Table};
use crate::pages;
use crate::process::Server;
use anyhow::{Context, Result, ensure};
use etcd_client::{Error, GetOptions, GetResponse, KvClient};
use std::time::{Duration, Instant};
use tokio::time::{sleep, sleep_until, timeout};
use tonic::Code;

/// Our nodes keep freed memory for 10 s. A call that reused it would seem to need none.
const SETTLE: Duration = Duration::from_secs(15);
/// The longest time that one call may take.
const CALL_TIME: Duration = Duration::from_secs(120);

/// The keys that are listed, and how fast the client reads the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Listing {
    pub(crate) keys: u64,
    /// The least time that the client takes for a whole stream.
    pub(crate) reading_time: Duration,
}

/// What a server has spent on the calls of one method.
#[derive(Default)]
struct Cost {
    calls: u32,
    cpu: Duration,
    /// The most that its resident memory has grown during a call, in bytes.
    growth: u64,
}

impl Cost {
    async fn add(&mut self, server: &Server, call: impl Future<Output = Result<()>>) -> Result<()> {
        server.reset_peak_memory()?;
        let resident = server.memory()?.peak_bytes;
        let cpu = server.cpu()?;
        timeout(CALL_TIME, call).await.context("a listing takes too long")??;
        self.cpu += server.cpu()? - cpu;
        let peak = server.memory()?.peak_bytes;
        self.growth = self.growth.max(peak.saturating_sub(resident));
        self.calls += 1;
        Ok(())
    }

    fn cpu_ms(&self) -> f64 {
        if self.calls == 0 { Figure::NOT_AVAILABLE } else { self.cpu.as_secs_f64() * 1000.0 / f64::from(self.calls) }
    }

    fn growth_mib(&self) -> f64 {
        if self.calls == 0 { Figure::NOT_AVAILABLE } else { self.growth as f64 / f64::from(1 << 20) }
    }
}

impl Listing {
    /// Calls both methods for at least `time`. They alternate, so that a change in the machine's
    /// speed affects both. The store must hold the keys, with values of `bytes` bytes.
    pub(crate) async fn compare(self, cluster: &Cluster, bytes: usize, time: Duration) -> Result<Vec<Figure>> {
        sleep(SETTLE).await;
        let leader = &cluster.servers()[cluster.leader()];
        let mut client = pages::client(cluster).await?;
        let mut stream = Cost::default();
        let mut range = Cost::default();
        let begin = Instant::now();
        while begin.elapsed() < time {
            // The stream is first, because it could reuse the memory that a range has freed.
            match stream.add(leader, self.stream(&mut client, bytes)).await {
                Err(error) if is_unimplemented(&error) => {}
                result => result.context("RangeStream")?,
            }
            range.add(leader, self.range(&mut client, bytes)).await.context("Range")?;
        }
        Ok(vec![
            Figure::new(Table::Stream, "CPU of Range, ms", range.cpu_ms()),
            Figure::new(Table::Stream, "CPU of RangeStream, ms", stream.cpu_ms()),
            Figure::new(Table::Stream, "CPU, RangeStream / Range", stream.cpu_ms() / range.cpu_ms()),
            Figure::new(Table::Stream, "additional peak memory of Range, MiB", range.growth_mib()),
            Figure::new(Table::Stream, "additional peak memory of RangeStream, MiB", stream.growth_mib()),
        ])
    }

    async fn range(self, client: &mut KvClient, bytes: usize) -> Result<()> {
        let response = client.get(PREFIX, Some(GetOptions::new().with_prefix())).await?;
        self.check_complete(check_keys(&response, 0, bytes)?)
    }

    async fn stream(self, client: &mut KvClient, bytes: usize) -> Result<()> {
        let begin = Instant::now();
        let mut parts = client.get_stream(PREFIX, Some(GetOptions::new().with_prefix())).await?;
        let mut listed = 0;
        while let Some(part) = parts.message().await? {
            listed = check_keys(&part, listed, bytes)?;
            let due = begin + self.reading_time.mul_f64(listed as f64 / self.keys as f64);
            if due > Instant::now() {
                sleep_until(due.into()).await;
            }
        }
        self.check_complete(listed)
    }

    fn check_complete(self, listed: u64) -> Result<()> {
        ensure!(listed == self.keys, "a listing has {listed} of {} keys", self.keys);
        Ok(())
    }
}

/// Fails unless `response` continues a listing that has `listed` keys. Returns the new number.
fn check_keys(response: &GetResponse, mut listed: u64, bytes: usize) -> Result<u64> {
    for entry in response.kvs() {
        ensure!(entry.key() == name(listed).as_bytes(), "a listing skips or repeats a key");
        ensure!(entry.value().len() == bytes, "a listing has a wrong value");
        listed += 1;
    }
    Ok(listed)
}

/// Whether the server lacks the method, as etcd does before 3.7.
fn is_unimplemented(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::GRpcStatus(status)) if status.code() == Code::Unimplemented)
}
