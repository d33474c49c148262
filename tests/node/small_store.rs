//! Clients write far more than the store can hold, but most of it replaces earlier values. The
//! cluster must keep working for as long as the clients write.

use paxos_harness::{Answer, Cluster, first_line, text, until};
use serde_json::{Value, json};
use std::fs::File;
use std::io::Write;
use std::process::{Child, Command, Stdio};

/// How often the clients repeat their writes until a store has refused one.
const ROUNDS_MAX: usize = 20;

fn is_full(cluster: &Cluster, node: usize) -> bool {
    until("a status", || cluster.status(node)?["full"].as_bool())
}

/// Runs clients that each overwrite one key with a large value again and again, and retry refused
/// writes. Returns how many attempts were refused because a store was full.
fn rewritten(cluster: &Cluster, clients: usize, writes: usize) -> usize {
    let value = "v".repeat(1 << 20);
    let client = |client: usize| {
        let mut refused = 0;
        let (key, mut node) = (format!("{client}"), client);
        for _ in 0..writes / clients {
            until("a write", || {
                let told = cluster.put(node % cluster.stores.len(), &key, &value, None)?;
                node += 1;
                refused += usize::from(told.status == 503 && told.body["code"] == "store_full");
                (told.status == 200).then_some(())
            });
        }
        refused
    };
    let refused: usize = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..clients).map(|number| scope.spawn(move || client(number))).collect();
        clients.into_iter().map(|client| client.join().expect("a client")).sum()
    });
    for client in 0..clients {
        let read = until("a read", || cluster.get(0, &format!("{client}")).filter(|told| told.status == 200));
        assert!(read.body["ver"].as_u64() >= Some((writes / clients) as u64), "{}", read.body["ver"]);
    }
    refused
}

fn goes_on(nodes: usize, clients: usize, writes: usize, store_max_mib: u64) {
    let cluster = Cluster::started(nodes, &[("store_max_mib", json!(store_max_mib))]);
    until("a leader", || cluster.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
    // A full store may free space before the next write reaches its node, so a round can pass
    // without a refused write. Repeat the round until a write is refused.
    let was_full = (0..ROUNDS_MAX).any(|_| rewritten(&cluster, clients, writes) > 0);
    assert!(was_full, "the stores were never full");
    let status: Vec<Value> = (0..nodes).map(|node| until("a status", || cluster.status(node))).collect();
    // The clients wrote more than a store can hold, so a node can have room at the end only if its
    // log was truncated. The test accepts either cause: a snapshot taken by the replica, or the
    // store's own compaction.
    for status in &status {
        let bytes = status["sizes"]["store_bytes"].as_u64().expect("the status has the size of the store");
        assert!(bytes < 3 * (store_max_mib << 20), "{bytes} on the disk");
    }
    until("room at every node", || (0..nodes).all(|node| !is_full(&cluster, node)).then_some(()));
}

#[test]
#[ignore = "a load test: see CONTRIBUTING.md"]
fn a_node_alone_writes_on_with_its_store_filled_many_times_over() {
    goes_on(1, 1, 200, 32);
}

#[test]
#[ignore = "a load test: see CONTRIBUTING.md"]
fn a_cluster_writes_on_with_its_stores_filled_many_times_over() {
    goes_on(3, 4, 240, 48);
}

/// Starts node 0 under `ulimit` with the arguments `limit`, and kills it after its first line of
/// output. Returns that line and the node's log.
fn start_limited(cluster: &Cluster, limit: &str) -> (String, String) {
    let node = cluster.command(0);
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!("ulimit {limit}; exec \"$0\" \"$@\"")).arg(node.get_program()).args(node.get_args());
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("a shell");
    let line = first_line(&mut child);
    let _ = child.kill();
    let output = child.wait_with_output().expect("a child can be awaited");
    (line, String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn a_node_with_little_address_space_or_small_files_has_a_smaller_store_or_says_what_is_limited() {
    let cluster = Cluster::new(1, &[]);
    let (line, log) = start_limited(&cluster, "-v 8388608");
    assert!(line.contains("serves") && log.contains("ulimit -v"), "{line} {log}");
    // The unit is 512 or 1024 bytes.
    let (line, log) = start_limited(&cluster, "-f 4194304");
    assert!(line.contains("serves") && log.contains("ulimit -f"), "{line} {log}");
    for (limit, name) in [("-v 400000", "ulimit -v"), ("-v 300000", "ulimit -v"), ("-f 10", "ulimit -f")] {
        let (line, log) = start_limited(&cluster, limit);
        assert!(line.is_empty() && log.lines().last().is_some_and(|last| last.contains(name)), "{limit}: {line} {log}");
    }
}

/// Twelve clients write more at once than fits. Some writes must be refused, and succeed when
/// retried. Room is short because about 30 MiB of the 48 MiB store cannot be freed: the values of
/// the 12 keys, 12 answers cached in the nodes' sessions, and the tail of the log.
#[test]
fn more_under_way_than_fits_is_refused_and_done_later() {
    goes_on(3, 12, 72, 48);
}

/// Nodes whose data directories are file systems of their own.
struct SmallDisks(Vec<Child>);

impl Drop for SmallDisks {
    fn drop(&mut self) {
        for node in &mut self.0 {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

impl SmallDisks {
    /// A command that mounts a tmpfs of `mib` MiB at its first argument, and then runs the
    /// remaining arguments as a command. It uses its own user and mount namespaces, so it needs no
    /// privileges.
    fn command(mib: usize) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount", "sh", "-c"]);
        command.arg(format!("mount -t tmpfs -o mode=700,size={mib}m tmpfs \"$0\" && exec \"$@\""));
        command
    }

    /// Starts the nodes of `cluster` on file systems of `mib` MiB. Returns `None`, and prints the
    /// reason, if this machine does not allow mounting them.
    fn start(cluster: &Cluster, mib: usize) -> Option<SmallDisks> {
        let tried = SmallDisks::command(mib).arg(cluster.directory.path()).arg("true").output();
        let refused = match tried {
            Ok(output) if output.status.success() => None,
            Ok(output) => Some(text(&output.stderr)),
            Err(error) => Some(error.to_string()),
        };
        if let Some(why) = refused {
            // The test runner hides the output of `println` unless a test fails.
            let _ = writeln!(std::io::stderr(), "SKIPPED: no file system can be mounted here: {why}");
            return None;
        }
        let mut nodes = SmallDisks(Vec::new());
        for number in 0..cluster.stores.len() {
            let (data, node) = (cluster.data(number), cluster.command(number));
            std::fs::create_dir(&data).expect("a data directory can be made");
            let mut command = SmallDisks::command(mib);
            command.arg(data).arg(node.get_program()).args(node.get_args());
            let log = File::create(cluster.log(number)).expect("a log file");
            nodes.0.push(command.stdout(Stdio::piped()).stderr(log).spawn().expect("unshare runs"));
            let line = first_line(nodes.0.last_mut().expect("it was started"));
            assert!(line.contains("serves"), "node {number} says {line:?}");
        }
        Some(nodes)
    }
}

/// Clients fill all disks with values. Every node must still accept deletes, and after those there
/// is room for values again.
#[test]
fn clients_delete_their_way_out_of_full_disks() {
    const VALUE_BYTES: usize = 100_000;
    let cluster = Cluster::new(3, &[]);
    let Some(_nodes) = SmallDisks::start(&cluster, 18) else { return };
    let value = "v".repeat(VALUE_BYTES);
    let is_done = |answer: Answer| (answer.status == 200).then_some(());
    let write = |key: usize| until("an answer", || cluster.put(key % 3, &key.to_string(), &value, None));
    until("a leader", || is_done(cluster.ask(0, "GET", "/readyz", None)?));
    let is_refused = |key: &usize| {
        let answer = write(*key);
        answer.status == 503 && answer.body["code"] == "store_full"
    };
    let written = (0..1000).find(is_refused).expect("the disks are small");
    // The rest of the disk is for the journal, for the reserve, and for deletes.
    assert!(written * VALUE_BYTES > 5 << 20, "{written} values fill a disk");
    for key in 0..written / 2 {
        let path = format!("/kvstore/{key}");
        until("a delete", || is_done(cluster.ask(key % 3, "DELETE", &path, None)?));
        let read = until("a read", || cluster.get((key + 1) % 3, &key.to_string()).filter(|read| read.status == 200));
        assert_eq!(read.body["val"], "");
    }
    for key in 0..written / 4 {
        until("room for a value", || is_done(write(key)));
    }
    let last = until("a read", || cluster.get(0, &(written - 1).to_string()).filter(|read| read.status == 200));
    assert_eq!(last.body["val"], value.as_str());
}
