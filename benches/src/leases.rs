//! Measures lease renewals. It renews leases as etcd's Go client does: all leases of a client share
//! one stream, and twice a second the client renews the leases whose last renewal is at least a
//! third of their TTL old.

use crate::api::{connect, grpc};
use crate::cluster::Cluster;
use crate::load::REQUEST_TIME;
use crate::meter::{Measured, Meter};
use anyhow::{Context, Result, ensure};
use etcd_client::LeaseGrantOptions;
use prost::Message;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

/// The number of streams that renew the leases, each on a connection of its own.
const STREAMS: usize = 4;
/// The number of streams that renew as fast as they can.
const SATURATING_STREAMS: usize = 100;
/// The number of tasks that grant the leases concurrently.
const GRANTERS: usize = 128;
const TTL_SECONDS: i64 = 10;
const TICK: Duration = Duration::from_millis(500);
/// The number of ticks between two renewals of a lease.
const TICKS_PER_RENEWAL: usize = 7;
/// The number of ticks that are measured. They last longer than the TTL, so a lease whose renewals
/// have no effect expires.
const MEASURED_TICKS: usize = 3 * TICKS_PER_RENEWAL + 1;

/// etcd's `LeaseKeepAliveRequest`.
#[derive(Message)]
struct KeepAliveRequest {
    #[prost(int64, tag = "1")]
    id: i64,
}

/// The fields of `LeaseKeepAliveResponse` that are verified.
#[derive(Message)]
struct KeepAliveResponse {
    #[prost(int64, tag = "2")]
    id: i64,
    #[prost(int64, tag = "3")]
    ttl: i64,
}

/// A `LeaseKeepAlive` stream that renews many leases. The crate `etcd-client` opens a separate
/// stream for each lease, so this one is opened directly with `tonic`, on which that crate is
/// built.
struct KeepAliveStream {
    leases: Vec<i64>,
    requests: mpsc::Sender<KeepAliveRequest>,
    answers: Streaming<KeepAliveResponse>,
}

impl KeepAliveStream {
    async fn open(cluster: &Cluster, leases: Vec<i64>) -> Result<KeepAliveStream> {
        let mut client = grpc(cluster.has_tls(), cluster.address()).await?;
        let (requests, queue) = mpsc::channel(leases.len());
        // etcd sends the headers of the stream only with its first answer.
        requests.send(KeepAliveRequest { id: leases[0] }).await?;
        let path = PathAndQuery::from_static("/etcdserverpb.Lease/LeaseKeepAlive");
        let call = client.streaming(Request::new(ReceiverStream::new(queue)), path, ProstCodec::default());
        let mut answers = call.await?.into_inner();
        await_renewal(&mut answers).await?;
        Ok(KeepAliveStream { leases, requests, answers })
    }

    /// Renews one batch of leases per tick, starting at the time `begin`. Returns the latencies.
    async fn run(mut self, begin: Instant) -> Result<Vec<Duration>> {
        let mut latencies = Vec::new();
        let batches = self.leases.chunks(self.leases.len().div_ceil(TICKS_PER_RENEWAL)).cycle();
        for (tick, batch) in (0..).zip(batches.take(MEASURED_TICKS)) {
            sleep_until((begin + TICK * tick).into()).await;
            let sent = Instant::now();
            for id in batch {
                self.requests.send(KeepAliveRequest { id: *id }).await?;
            }
            for _ in batch {
                await_renewal(&mut self.answers).await?;
                latencies.push(sent.elapsed());
            }
        }
        Ok(latencies)
    }

    /// Renews all leases, and again as soon as all are answered, until `end` but at least once.
    /// Returns the latencies.
    async fn saturate(&mut self, end: Instant) -> Result<Vec<Duration>> {
        let mut latencies = Vec::new();
        while latencies.is_empty() || Instant::now() < end {
            let sent = Instant::now();
            for id in &self.leases {
                self.requests.send(KeepAliveRequest { id: *id }).await?;
            }
            for _ in &self.leases {
                await_renewal(&mut self.answers).await?;
                latencies.push(sent.elapsed());
            }
        }
        Ok(latencies)
    }
}

/// Waits for the response to one renewal. Fails if the lease has expired.
async fn await_renewal(answers: &mut Streaming<KeepAliveResponse>) -> Result<()> {
    let answer = answers.message().await?.context("a keep-alive stream ended unexpectedly")?;
    ensure!(answer.ttl > 0, "lease {} has expired", answer.id);
    Ok(())
}

/// Grants `leases` leases, and measures their renewals. Fails if a lease expires.
pub(crate) async fn keep_alive(cluster: &Cluster, leases: usize) -> Result<Measured> {
    let limit = TICK * u32::try_from(MEASURED_TICKS)? + 4 * REQUEST_TIME;
    timeout(limit, grant_and_renew(cluster, leases)).await.context("timed out granting and renewing the leases")?
}

/// Grants `leases` leases, and measures how many renewals the cluster answers within `time`.
pub(crate) async fn saturate(cluster: &Cluster, leases: usize, time: Duration) -> Result<Measured> {
    let renew = async {
        let mut keepers = grant_and_open_streams(cluster, leases, SATURATING_STREAMS).await?;
        // The first renewal of a lease goes through the log.
        for keeper in &mut keepers {
            keeper.saturate(Instant::now()).await?;
        }
        let end = Instant::now() + time;
        measure_streams(
            cluster,
            leases,
            keepers.into_iter().map(|mut keeper| async move { keeper.saturate(end).await }),
        )
        .await
    };
    timeout(time + 4 * REQUEST_TIME, renew).await.context("timed out granting and renewing the leases")?
}

async fn grant_and_renew(cluster: &Cluster, leases: usize) -> Result<Measured> {
    let keepers = grant_and_open_streams(cluster, leases, STREAMS).await?.into_iter().enumerate();
    let begin = Instant::now();
    let runs = keepers.map(|(stream, keeper)| keeper.run(begin + TICK.mul_f64(stream as f64 / STREAMS as f64)));
    measure_streams(cluster, leases, runs).await
}

async fn grant_and_open_streams(cluster: &Cluster, leases: usize, streams: usize) -> Result<Vec<KeepAliveStream>> {
    let share = |part: usize, parts: usize| (1..=leases as i64).skip(part).step_by(parts);
    let client = connect(cluster.has_tls(), cluster.address()).await?;
    let mut granters = JoinSet::new();
    let grants_started = Instant::now();
    for granter in 0..GRANTERS {
        let mut client = client.lease_client();
        let ids = share(granter, GRANTERS);
        granters.spawn(async move {
            for id in ids {
                client.grant(TTL_SECONDS, Some(LeaseGrantOptions::new().with_id(id))).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = granters.join_next().await {
        ended??;
    }
    let seconds = grants_started.elapsed().as_secs_f64();
    ensure!(seconds < TTL_SECONDS as f64, "granting took {seconds:.0} s, longer than the TTL: is the machine busy?");
    let mut keepers = Vec::new();
    for stream in 0..streams {
        keepers.push(KeepAliveStream::open(cluster, share(stream, streams).collect()).await?);
    }
    Ok(keepers)
}

/// Measures the `runs` of all streams, each of which returns its latencies.
async fn measure_streams(
    cluster: &Cluster,
    leases: usize,
    runs: impl Iterator<Item = impl Future<Output = Result<Vec<Duration>>> + Send + 'static>,
) -> Result<Measured> {
    let meter = Meter::start(cluster)?;
    let mut running = JoinSet::from_iter(runs);
    let mut latencies = Vec::new();
    while let Some(ended) = running.join_next().await {
        latencies.extend(ended??);
    }
    let mut measured = meter.stop(cluster)?;
    measured.record(&latencies)?;
    let alive = connect(cluster.has_tls(), cluster.address()).await?.leases().await?.leases().len();
    ensure!(alive == leases, "only {alive} of {leases} leases are left");
    Ok(measured)
}
