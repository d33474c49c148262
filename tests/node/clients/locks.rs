//! Tests the distributed lock in `kv` and in the Rust and Python clients, and the examples of
//! `docs/reference/locks.md`.

use super::revisions::{PipedProcess, start_cluster, store_at};
use super::{python, stdout_of_success, urls};
use crate::kv::proxy::{ProxyAction, start_proxy};
use paxos_client::{Lock, Operation, Store, Txn};
use paxos_harness::programs::{directory, suspend};
use paxos_harness::{Cluster, WAIT_TIMEOUT, program, send_signal, until};
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

const PAGE: &str = include_str!("../../../docs/reference/locks.md");
const NAME: &str = "locks/counter";
/// A TTL that does not run out in a test.
const LONG_TTL: Duration = Duration::from_secs(600);

fn example(language: &str) -> &'static str {
    PAGE.split("```").find_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).expect("an example")
}

fn kv_lock(cluster: &Cluster, options: &[&str], script: &str) -> PipedProcess {
    let mut command = Command::new(program("kv"));
    command.args(["lock", NAME, "--timeout-ms=20000"]).args(options).args(["--", "sh", "-c", script]);
    command.env("PATH", format!("{}:{}", directory().display(), std::env::var("PATH").unwrap_or_default()));
    // On a terminal the command would get no process group of its own.
    command.stderr(
        std::fs::File::options().create(true).append(true).open(cluster.directory.path().join("kv.log")).unwrap(),
    );
    PipedProcess::start(command.env("PAXOS_ENDPOINTS", urls(cluster).join(",")))
}

fn until_contenders(store: &Store, count: usize) {
    until("the contenders", || store.list(format!("{NAME}/")).ok().filter(|queue| queue.records.len() == count));
}

/// Adds 1 to the counter. Returns whether the write is known to have succeeded.
fn increment(store: &Store, lock: &Lock) -> bool {
    let count: i64 = until("the counter", || store.get("counter").ok()).val.parse().unwrap_or(0);
    let put = Operation::put("counter", (count + 1).to_string());
    store.txn(&Txn::new().when(lock.guard()).then(put)).is_ok_and(|result| result.succeeded)
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_counter_is_exact_although_holders_and_the_leader_are_paused() {
    const PYTHON: &str = include_str!("python/paused_holder.py");
    let cluster = start_cluster(3);
    let store = store_at(&cluster.http_addresses);
    // Two holders read the counter, and are paused before they write it. Of the first only `kv` is
    // paused, so that it cannot terminate its command.
    let waits = example("sh").replace("kv put", "echo $PAXOS_LOCK_TOKEN; read line; trap 'echo $?' EXIT; kv put");
    let mut shell = kv_lock(&cluster, &["--ttl=4"], &waits);
    let mut tokens = vec![shell.line().parse::<i64>().unwrap()];
    suspend(&shell.child);
    let mut python = PipedProcess::start(python().args(["-c", PYTHON]).args(urls(&cluster)));
    tokens.push(python.line().parse().unwrap());
    suspend(&python.child);

    let mut scripts: Vec<_> = (0..3).map(|_| kv_lock(&cluster, &["--ttl=600"], example("sh"))).collect();
    let tokens = Mutex::new(tokens);
    let leader = cluster.leader(0);
    let mut done = thread::scope(|scope| {
        let work = || {
            let turn = |_: &i32| {
                let lock = until("the lock", || store.lock(NAME, Duration::from_secs(15)).ok());
                tokens.lock().unwrap().push(lock.token());
                increment(&store, &lock)
            };
            (0..3).filter(turn).count()
        };
        let workers = [scope.spawn(work), scope.spawn(work)];
        until("a first increment", || store.record("counter").ok()?);
        cluster.hang(leader);
        let other = (leader + 1) % 3;
        until("another leader", || cluster.status(other)?["leader"].as_u64().filter(|new| *new != leader as u64));
        cluster.signal(leader, "CONT");
        workers.map(|worker| worker.join().unwrap()).iter().sum::<usize>()
    });
    done += scripts.iter_mut().map(PipedProcess::status).filter(|status| *status == Some(0)).count();

    shell.send_newline();
    assert_eq!(shell.line(), "3", "the late write is refused");
    send_signal(&shell.child, "CONT");
    assert_eq!(shell.status(), Some(124));
    send_signal(&python.child, "CONT");
    python.send_newline();
    assert_eq!([python.line(), python.line()], ["False 0.0", "lost"]);
    // Every write has added 1, also one whose outcome its holder has not learned.
    let counter = store.record("counter").unwrap().unwrap();
    assert_eq!(counter.text(), Some(&*counter.version.to_string()));
    assert!(done > 0 && (done as i64..=9).contains(&counter.version), "{done} of {counter:?}");
    assert!(tokens.into_inner().unwrap().is_sorted_by(|earlier, later| earlier < later));
}

struct FinalCounter {
    value: i64,
    /// How many writes were applied. Each should have added 1 to `value`.
    writes: i64,
}

/// In each round a holder reads the counter, and is paused together with the leader until another
/// holder has added 1. Then the first holder writes. Returns the final state of the counter.
fn count_with_late_writes(script: &str, rounds: usize) -> FinalCounter {
    let cluster = start_cluster(3);
    let store = store_at(&cluster.http_addresses);
    let waits = script.replace("kv put", "echo read; read line; trap 'echo $?' EXIT; kv --timeout-ms=20000 put");
    for _ in 0..rounds {
        // `kv` is paused, so it can neither renew the lease nor terminate its command.
        let mut late = kv_lock(&cluster, &["--ttl=4"], &waits);
        assert_eq!(late.line(), "read");
        suspend(&late.child);
        let leader = cluster.leader(0);
        cluster.hang(leader);
        let others: Vec<String> = (1..3).map(|place| cluster.http_addresses[(leader + place) % 3].clone()).collect();
        let others = store_at(&others);
        let lock = until("the lock", || others.lock(NAME, LONG_TTL).ok());
        until("an increment", || increment(&others, &lock).then_some(()));
        // The former leader wakes up with the old lock and an old timer.
        cluster.signal(leader, "CONT");
        late.send_newline();
        let status = late.line();
        assert!(["0", "3"].contains(&&*status), "the late write ends with {status}");
        send_signal(&late.child, "CONT");
        assert_eq!(late.status(), Some(124));
        assert!(until("the queue", || store.list(format!("{NAME}/")).ok()).records[0].lease == lock.lease());
        lock.release().unwrap();
    }
    let counter = until("the counter", || store.record("counter").ok()?);
    FinalCounter { value: counter.text().unwrap().parse().unwrap(), writes: counter.version }
}

/// Shows that the other tests of the counter can fail: a lock alone does not protect the counter.
#[test]
fn without_the_fencing_token_a_paused_holder_loses_an_increment() {
    let unfenced = example("sh").replace("kv put", "kv put --no-lock-guard");
    let FinalCounter { value: count, writes } = count_with_late_writes(&unfenced, 1);
    assert!(count < writes, "{count} after {writes} increments");
}

#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn a_counter_stays_exact_while_one_holder_and_leader_after_the_other_is_paused() {
    let FinalCounter { value: count, writes } = count_with_late_writes(example("sh"), 6);
    assert!(count == writes && count >= 6, "{count} after {writes} increments");
}

#[test]
fn kv_lock_has_the_status_of_its_command_and_releases_the_lock() {
    let cluster = start_cluster(1);
    let store = store_at(&cluster.http_addresses);
    for (script, status) in
        [("true", 0), ("exit 7", 7), ("kill -KILL $$", 137), ("exec kv delete $PAXOS_LOCK_KEY >&2", 124)]
    {
        assert_eq!(kv_lock(&cluster, &["--ttl=600", "--wait=0"], script).status(), Some(status), "{script}");
    }
    for (command, status) in [("/no/such/command", 127), ("/", 126)] {
        assert_eq!(paxos_harness::kv(&cluster.http_addresses, &["lock", NAME, "--", command]).0, status);
    }
    assert_eq!(store.leases(), Ok(Vec::new()));

    // A contender that leaves the queue does not let the one behind it pass the holder.
    let mut holder = kv_lock(&cluster, &["--ttl=600"], "trap 'echo got; read line; exit 9' USR1; echo held; read line");
    assert_eq!(holder.line(), "held");
    assert_eq!(kv_lock(&cluster, &["--wait=0"], "echo ran").status(), Some(123));
    assert!(store.lock_unless(NAME, LONG_TTL, || true).unwrap().is_none());
    let mut leaves = kv_lock(&cluster, &["--ttl=600"], "echo ran");
    until_contenders(&store, 2);
    let mut last = kv_lock(&cluster, &["--ttl=600"], "kv list --prefix locks/ | wc -l");
    until_contenders(&store, 3);
    send_signal(&leaves.child, "TERM");
    assert_eq!(leaves.status(), Some(143));
    send_signal(&holder.child, "USR1");
    assert_eq!(holder.line(), "got");
    until_contenders(&store, 2);
    holder.send_newline();
    assert_eq!((holder.status(), last.line().trim(), last.status()), (Some(9), "1", Some(0)));
}

#[test]
fn kv_lock_terminates_its_command_when_the_lock_may_be_lost() {
    let cluster = start_cluster(1);
    let store = store_at(&cluster.http_addresses);
    let mut broken = kv_lock(&cluster, &["--ttl=600"], "echo $PAXOS_LOCK_KEY; read line");
    store.delete(&broken.line()).unwrap();
    assert_eq!(broken.status(), Some(124));

    let mut killed = kv_lock(&cluster, &["--ttl=600"], "echo $PAXOS_LOCK_LEASE; read line");
    let lease = killed.line().parse().unwrap();
    send_signal(&killed.child, "KILL");
    assert_eq!(killed.status(), None);
    store.revoke(lease).unwrap();

    // The command ignores SIGTERM, and so does a child of it that has the output open.
    let mut cut_off = kv_lock(&cluster, &["--ttl=4"], "trap '' TERM; sleep 90 & echo $$; wait");
    let process = Path::new("/proc").join(cut_off.line());
    assert!(process.exists());
    cluster.hang(0);
    until("the command to be killed", || (!process.exists()).then_some(()));
    cluster.signal(0, "CONT");
    assert_eq!(cut_off.status(), Some(124));
}

#[test]
fn a_contender_whose_lease_has_ended_queues_again() {
    let cluster = start_cluster(1);
    let store = store_at(&cluster.http_addresses);
    let holder = store.lock(NAME, LONG_TTL).unwrap();
    let script = include_str!("python/queue_again.py");
    let mut waiting = [
        kv_lock(&cluster, &["--ttl=600"], "echo $PAXOS_LOCK_TOKEN"),
        PipedProcess::start(python().args(["-c", script]).args(urls(&cluster))),
    ];
    until_contenders(&store, 3);
    let queue = store.list(NAME).unwrap();
    for record in queue.records.iter().filter(|record| record.lease != holder.lease()) {
        store.revoke(record.lease).unwrap();
    }
    assert_eq!(holder.release(), Ok(true));
    for contender in &mut waiting {
        assert!(contender.line().parse::<i64>().unwrap() > queue.revision);
        assert_eq!(contender.status(), Some(0));
    }
}

/// The answer to each renewal takes a second.
#[test]
fn a_lease_is_valid_from_when_its_renewal_was_sent() {
    const SCRIPT: &str = include_str!("python/lease_validity.py");
    let cluster = start_cluster(1);
    let slow = start_proxy(&cluster.http_addresses[0], |_| {
        let (_open, never) = mpsc::channel::<()>();
        let _ = never.recv_timeout(Duration::from_secs(1));
        let body = r#"{"lease":1,"ttl":6}"#;
        ProxyAction::AnswerWith(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
    });
    let mut python = PipedProcess::start(python().args(["-c", SCRIPT, &format!("http://{slow}")]));
    let kept = store_at(&[slow]).keep_alive(1).unwrap().unwrap();
    let mut before = WAIT_TIMEOUT;
    until("a renewal in the background", || {
        let remaining = kept.remaining();
        assert!(remaining < Duration::from_secs(5), "{remaining:?}");
        (remaining > std::mem::replace(&mut before, remaining)).then_some(())
    });
    assert_eq!(python.status(), Some(0));
}

#[test]
fn the_python_example_does_what_the_page_says() {
    let cluster = start_cluster(1);
    let file = cluster.directory.path().join("example");
    std::fs::write(&file, example("python").replace("http://10.0.0.1:4000", &urls(&cluster)[0])).unwrap();
    stdout_of_success(&python().args(["-m", "doctest"]).arg(file).output().unwrap());
}

#[test]
fn a_terminated_kv_lock_holds_the_lock_until_all_child_processes_have_exited() {
    let cluster = start_cluster(1);
    let store = store_at(&cluster.http_addresses);
    let service =
        r#"trap "trap \"\" TERM; echo stopping; read line; exit" TERM; echo runs; while :; do sleep 0.1; done"#;
    let mut holder = kv_lock(&cluster, &["--ttl=600"], &format!("timeout 600 sh -c '{service}'; true"));
    assert_eq!(holder.line(), "runs");
    send_signal(&holder.child, "TERM");
    assert_eq!(holder.line(), "stopping");
    let log = cluster.directory.path().join("kv.log");
    until("the note", || std::fs::read_to_string(&log).ok().filter(|it| it.contains("the lock is held until")));
    until_contenders(&store, 1);
    holder.send_newline();
    assert_eq!(holder.status(), Some(128 + 15));
    until_contenders(&store, 0);
}

/// Starts children that are outside the script's process group, outside its session, and orphaned.
/// All of them have the standard output open.
const SCATTERED_JOB: &str = "timeout 600 sleep 600 & setsid sleep 600 & (sleep 600 &)";

#[test]
fn no_process_of_the_job_outlives_a_killed_kv_lock() {
    let cluster = start_cluster(1);
    let store = store_at(&cluster.http_addresses);
    let job = format!("{SCATTERED_JOB}; echo runs; wait");
    let stopping = format!("sh -c 'trap \"\" TERM; echo runs; sleep 600' & {SCATTERED_JOB}; wait");
    for (script, signals) in [
        (job.clone(), &["KILL"][..]),
        (format!("kv lock inner -- sh -c '{job}'"), &["KILL"]),
        (stopping, &["TERM", "KILL"]),
    ] {
        let mut holder = kv_lock(&cluster, &["--ttl=600"], &script);
        assert_eq!(holder.line(), "runs");
        signals.iter().for_each(|signal| send_signal(&holder.child, signal));
        assert_eq!(holder.status(), None, "{script}");
        store.leases().unwrap().into_iter().for_each(|lease| store.revoke(lease).unwrap());
    }
    let kills_guardian = format!("{SCATTERED_JOB}; kill -KILL $PPID; wait");
    assert_eq!(kv_lock(&cluster, &["--ttl=600"], &kills_guardian).status(), Some(124));

    // A job that has ended may leave a process behind.
    let mut ended = kv_lock(&cluster, &["--ttl=600"], "exec 3<&0; (read line <&3; echo survived) &");
    until("the end of the job", || ended.child.try_wait().unwrap());
    ended.send_newline();
    assert_eq!(ended.line(), "survived");
}

#[test]
fn a_job_reads_from_the_terminal_and_ends_with_a_killed_kv_lock() {
    let cluster = start_cluster(1);
    let mut terminal = python();
    terminal.args(["-c", include_str!("python/lock_in_terminal.py")]).arg(program("kv"));
    terminal.args(["--endpoint", &urls(&cluster)[0], "lock", NAME, "--", "sh", "-c"]);
    terminal.arg(format!("exec >&3 3>&-; {SCATTERED_JOB}; read line; echo got $line >&2; wait"));
    assert_eq!(PipedProcess::start(&mut terminal).status(), Some(0));
}

/// Prints the output and the exit status of every kind of write to keys.
const WRITES: &str = r#"
run() { kv --timeout-ms=20000 "$@"; echo "status $?"; }
run put k 1
run put k 2 --ver 7
run put k 3 --ver 7
printf '\377' | run put k --binary --file -
run put k ''
run delete k
run put k 4 --ttl 600 | sed 's/"lease":[0-9]*/"lease":1/'
run delete k --ver 20
run put p/1 1
run delete --prefix p/
echo '{"key": "loaded", "val": "1"}' | run load -
echo '{"success": [{"put": {"key": "k", "val": "5"}}]}' | run txn | sed 's/"revision":[0-9]*//'
echo '{"compare": [{"key": "k", "op": "=", "version": 9}], "failure": [{"delete": {"key": "k"}}]}' | run txn
echo '{"compare": [{"key": "k", "op": "=", "version": 9}], "success": [{"delete": {"key": "k"}}]}' | run txn
"#;

/// Returns the lines that `script` prints under a lock, without the revisions.
fn output_under_lock(cluster: &Cluster, options: &[&str], script: &str) -> Vec<String> {
    let script = format!("({script}\n) | sed 's/\"revision\":[0-9]*//'; echo end");
    let holder = kv_lock(cluster, &[&["--ttl=600"], options].concat(), &script);
    std::iter::repeat_with(|| holder.line()).take_while(|line| line != "end").collect()
}

#[test]
fn writes_under_a_lock_print_what_they_print_without_it() {
    let batch = Vec::from_iter((0..128).map(|key| format!(r#"{{"delete": {{"key": "{key}"}}}}"#))).join(",");
    let script = format!(
        r#"{WRITES} echo '{{"success": [{batch}]}}' | run txn; echo '{{"success": [{{"delete": {{"key": "a", "key": "b"}}}}]}}' | run txn"#
    );
    let [guarded, plain] =
        [&[][..], &["--no-lock-guard"]].map(|options| output_under_lock(&start_cluster(1), options, &script));
    assert_eq!(guarded, plain);
}

#[test]
fn a_holder_that_has_lost_a_lock_writes_only_to_other_clusters() {
    let [cluster, other] = [(); 2].map(|()| start_cluster(1));
    let store = store_at(&cluster.http_addresses);
    let script = cluster.directory.path().join("job.sh");
    let alias = cluster.http_addresses[0].replace("127.0.0.1", "localhost");
    let elsewhere = &other.http_addresses[0];
    let refused = format!("{WRITES} run lease revoke $PAXOS_LOCK_LEASE; run put k 6 --endpoint {alias}");
    let allowed = format!("kv put k 7 --endpoint {elsewhere} && kv put note 8 --no-lock-guard");
    std::fs::write(&script, format!("echo $OUTER; read line\n({refused}) | sort -u; ({allowed}) >&2; echo status $?"))
        .unwrap();
    let nested = format!("OUTER=$PAXOS_LOCK_KEY kv lock inner --ttl=600 -- sh {}", script.display());
    let mut holder = kv_lock(&cluster, &["--ttl=600"], &nested);
    let outer_key = holder.line();
    suspend(&holder.child);
    store.delete(&outer_key).unwrap();
    holder.send_newline();
    assert_eq!([holder.line(), holder.line()], ["status 3", "status 0"]);
    assert_eq!((store.get("k").unwrap().ver, store.record("loaded")), (0, Ok(None)));
    assert_eq!(store_at(&other.http_addresses).get("k").unwrap().val, "7");
}
