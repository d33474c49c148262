//! Carries out the plan of one seed, in this process: starts the cluster, runs clients and faults,
//! lets the cluster recover, and checks the histories.

use super::clients::{self, Client};
use super::cluster::{Cluster, Member};
use super::health::{self, Speed};
use super::operator::Operator;
use super::plan::Plan;
use super::{Report, accidents, capacity, failover, faults, journal, requests, restore, rules, system};
use crate::checker::history::History;
use crate::checker::{self, Verdict};
use crate::workload::revisions::Workload;
use crate::workload::{Load, keys};
use futures_util::future::{OptionFuture, join_all};
use paxos_runtime::host;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// How many lines of the history a failed run reports.
const REPORTED_LINES: usize = 60;
/// The limit for each step that must succeed while there are no faults.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the operator may take for all remaining changes after the faults.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(300);
/// How long clients go on after the cluster has had its time to recover.
const HEALTHY_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run_plan(plan: Plan, is_verbose: bool) -> Report {
    let seed = plan.seed;
    // The nodes print their addresses through threads of the daemon, which must see real time.
    let null = std::fs::OpenOptions::new().write(true).open("/dev/null").expect("/dev/null can be opened");
    paxos::daemon::output::start_with_log_outputs("paxos-etcd", null, Vec::new()).expect("threads can be started");
    system::take_over_thread(seed).unwrap_or_else(|why| panic!("{why}"));
    journal::capture_logs_and_panics();

    // Without an I/O driver, any attempt to open a real socket panics.
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let started_at = Instant::now();
    builder.enable_time().start_paused(true).on_thread_unpark(move || system::set_elapsed(started_at.elapsed()));
    let runtime = builder.build().expect("a runtime can be created");
    let description = plan.to_string();
    let digest = runtime.block_on(async {
        let cluster = Cluster::new(plan);
        cluster.client_machine.boot();
        // A panic is recorded as a violation.
        let _ = cluster.client_machine.spawn(run(cluster)).await;
        cluster.network.digest()
    });
    std::mem::forget(runtime);

    report(seed, description, digest, is_verbose)
}

/// Makes the report of the run from its journal.
pub(super) fn report(seed: u64, plan: String, digest: u64, is_verbose: bool) -> Report {
    let journal::Journal { mut lines, counts, violations, failed_at_line } = journal::take();
    if !is_verbose {
        lines.truncate(failed_at_line.unwrap_or(0));
        lines.drain(..lines.len().saturating_sub(REPORTED_LINES));
    }
    Report {
        seed,
        plan,
        digest,
        simulated: system::elapsed_in_run(),
        cpu: system::cpu_time(),
        counts,
        violations,
        history: lines,
    }
}

/// Awaits `step`. If that takes longer than `limit`, records a violation of `rule`.
async fn within<T>(
    cluster: &Cluster,
    limit: Duration,
    rule: &str,
    what: &str,
    step: impl Future<Output = T>,
) -> Option<T> {
    let result = timeout(limit, step).await.ok();
    if result.is_none() {
        journal::violate(rule, format_args!("after {limit:?}, {what}: {}", health::describe(cluster)));
    }
    result
}

pub(super) async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}

async fn run(cluster: &'static Cluster) -> Option<()> {
    if let Some(plan) = &cluster.plan.capacity {
        capacity::run(cluster, plan).await;
        return Some(());
    }
    cluster.start();
    let health = host::spawn(health::watch(cluster));
    let load = within(cluster, STEP_TIMEOUT, rules::PROGRESS, "the cluster has not formed", prepare(cluster)).await?;
    let requests = OptionFuture::from(
        cluster.plan.features.requests.map(|it| requests::prepare(Client::new(cluster, load, 8), it)),
    );
    let requests = within(cluster, STEP_TIMEOUT, rules::ADMINISTRATION, "users are not added", requests).await?;
    let workload: &Workload<'_> = Box::leak(Box::new(Workload::new(load)));
    let key_clients = Vec::from_iter((0..cluster.plan.features.key_clients).map(|it| host::spawn(keys::run(load, it))));
    let other_clients = start_other_clients(cluster, load, workload, requests);
    let writes_once = cluster.plan.features.single_writes;
    let single_writes = writes_once.then(|| host::spawn(clients::outcomes::run(Client::new(cluster, load, 6))));

    if cluster.plan.features.timed_failover {
        failover::run(Client::new(cluster, load, 9)).await;
    }
    let operator = host::spawn(Operator { client: Client::new(cluster, load, 0) }.run());
    let disturb_and_recover = async {
        let at_expiry = clients::expiries::run(Client::new(cluster, load, 7));
        tokio::join!(faults::inject_all(cluster), at_expiry, sleep(cluster.plan.duration));
        journal::note("all faults have ended");
        within(cluster, OPERATOR_TIMEOUT, rules::ADMINISTRATION, "the operator is not done", operator).await;
        // Only an accident starts a copy, and none has happened yet.
        if let Some(line) = journal::find_line("runs on a copy of its data directory") {
            journal::violate(rules::NO_FALSE_COPY, line);
        }
        if let Some(accident) = cluster.plan.features.accident {
            let accident = accidents::run(Client::new(cluster, load, 5), accident);
            within(cluster, STEP_TIMEOUT, rules::EXCLUDED, "the accident is not over", accident).await;
        }
        sleep(cluster.recovery_time(Speed::Normal)).await;
        workload.record_end_of_faults();
        sleep(HEALTHY_TIME).await;
    };
    tokio::select! {
        () = disturb_and_recover => workload.end(),
        () = until(journal::has_failed) => workload.abort(),
    }
    load.end();
    let all_clients = async {
        join_all(other_clients).await;
        (join_all(key_clients).await, join_all(single_writes).await)
    };
    let (histories, outcomes) =
        within(cluster, 2 * STEP_TIMEOUT, rules::PROGRESS, "clients still wait", all_clients).await?;
    let mut history = History::default();
    histories.into_iter().flatten().for_each(|seen| history.merge(seen));

    if !journal::has_failed() {
        let converge = async {
            let mut client = Client::new(cluster, load, 1);
            converge(&mut client, &mut history).await;
            // A fault may have damaged a store in a way that shows only when it is loaded.
            journal::note("all members restart");
            cluster.current_members().for_each(|member| member.machine.kill());
            converge(&mut client, &mut history).await;
            restore::check_backup_is_whole(&mut client).await;
            for outcomes in outcomes.into_iter().flatten() {
                outcomes.check(&mut client).await;
            }
        };
        within(cluster, STEP_TIMEOUT, rules::PROGRESS, "the nodes have not all written and agreed", converge).await;
    }
    check_histories(cluster, load, workload, &history);
    requests.inspect(|requests| requests.check());
    health.abort();
    if cluster.plan.features.backups && !journal::has_failed() {
        let restore = restore::run(Client::new(cluster, load, 2));
        within(cluster, OPERATOR_TIMEOUT, rules::RESTORE, "the operator is not done", restore).await;
    }
    Some(())
}

/// Waits until every member has joined, and turns on users if the plan has them.
async fn prepare(cluster: &'static Cluster) -> &'static Load {
    let features = &cluster.plan.features;
    let new_load = |token| {
        let mut load = Load::new(cluster.members.iter().map(Member::client_address).collect(), cluster.plan.seed);
        load.change_targets(|targets| targets.truncate(cluster.plan.members));
        load.grpc_percent = features.grpc_percent;
        load.pause_factor = features.pause_factor;
        load.token = token;
        &*Box::leak(Box::new(load))
    };
    let load = new_load(None);
    let mut client = Client::new(cluster, load, 3);
    join_all(cluster.current_members().map(|member| clients::probes::first_read(client.fork(), member))).await;
    write_at_each_member(&mut client).await;
    // A lost disk can be detected only once the log has recorded it.
    until(|| cluster.settings().is_none_or(|settings| settings.registered.len() == cluster.plan.members)).await;
    if !features.users {
        return load;
    }
    let mut operator = Operator { client };
    operator.await_raise().await;
    let token = operator.enable_users().await;
    // Until a node has applied that, it would show local reads to anybody.
    write_at_each_member(&mut Client::new(cluster, new_load(Some(token.clone())), 3)).await;
    new_load(Some(token))
}

/// Starts the clients that need revisions, and those that check that progress is made.
fn start_other_clients(
    cluster: &'static Cluster,
    load: &'static Load,
    workload: &'static Workload<'_>,
    requests: Option<&'static requests::Shared>,
) -> Vec<JoinHandle<()>> {
    let features = &cluster.plan.features;
    let mut numbers = 10..;
    let mut client = || Client::new(cluster, load, numbers.next().expect("there are many numbers"));
    let mut tasks = Vec::from_iter(cluster.members.iter().map(|it| host::spawn(clients::probes::run(client(), it))));
    if features.fresh_reads {
        let counter: &clients::fresh_reads::Counter = Box::leak(Box::default());
        for member in &cluster.members {
            tasks.push(host::spawn(clients::fresh_reads::write_and_read(client(), member, counter)));
            tasks.push(host::spawn(clients::fresh_reads::read_after_starts(client(), member, counter)));
        }
    }
    if features.long_polls {
        tasks.push(host::spawn(clients::long_polls::run(client())));
    }
    if features.retries {
        tasks.push(host::spawn(clients::retries::run(client())));
    }
    features.revisions.into_iter().for_each(|mix| tasks.push(host::spawn(workload.run(mix))));
    let counter: &clients::locks::Counter = Box::leak(Box::default());
    (0..features.lock_clients).for_each(|_| tasks.push(host::spawn(clients::locks::run(client(), counter))));
    if features.lock_clients > 0 {
        tasks.push(host::spawn(clients::locks::observe(client(), counter)));
    }
    if let Some(bulk) = features.bulk {
        (0..bulk.clients).for_each(|_| tasks.push(host::spawn(clients::bulk::run(client(), bulk))));
    }
    tasks.extend(requests.into_iter().flat_map(|requests| requests.start(&mut client)));
    if features.sessions {
        for member in cluster.current_members() {
            tasks.push(host::spawn(clients::sessions::run(client(), member)));
        }
    }
    if features.users {
        tasks.push(host::spawn(clients::permissions::run(client(), client())));
    }
    if features.monitoring {
        tasks.push(host::spawn(clients::monitoring::run(client())));
        tasks.push(host::spawn(clients::doctor::run(client())));
    }
    if features.backups {
        tasks.push(host::spawn(clients::monitoring::take_snapshots(client())));
    }
    tasks
}

pub(super) async fn write_at_each_member(client: &mut Client) {
    for member in client.cluster.current_members() {
        client.write_at(member).await;
    }
}

/// Waits until all members have written, and then show the same backup at the same slot. Those
/// backups are the last reads of `history`.
async fn converge(client: &mut Client, history: &mut History) {
    write_at_each_member(client).await;
    let Client { cluster, load, sender, .. } = &*client;
    loop {
        let backups = cluster.current_members().map(|member| keys::fetch_backup(load, sender, member.index, 5000));
        let backups: Option<Vec<_>> = join_all(backups).await.into_iter().collect();
        if let Some(backups) = backups.filter(|backups| backups.iter().all(|backup| backup.slot == backups[0].slot)) {
            if backups.iter().any(|backup| backup.checksum != backups[0].checksum) {
                journal::violate(rules::EQUAL_STATES, format_args!("the backups of slot {} differ", backups[0].slot));
            }
            return history.backups.extend(backups);
        }
        sleep(5 * POLL_INTERVAL).await;
    }
}

fn check_histories(cluster: &Cluster, load: &Load, workload: &Workload<'_>, history: &History) {
    let (of_revisions, exercised) = workload.check_guarantees(cluster.plan.may_lack_space());
    let verdicts: Vec<Verdict> = [checker::check_history(history, true), of_revisions].concat();
    for (rule, verdict) in verdicts {
        verdict.unwrap_or_else(|why| journal::violate(rule, why));
    }
    if let Some(why) = load.invalid_answers.lock().first() {
        journal::violate(rules::VALID_ANSWERS, why);
    }
    journal::add("operations on versioned keys", history.operations() as u64);
    exercised.into_iter().for_each(|(what, count)| journal::add(what, count as u64));
}
