//! Simulates the mistakes that a careless operator makes with the disks and members of a cluster
//! under load.
//!
//! Clients go on asking every node that runs, also one on an empty disk or on a copy. So a second
//! cluster or a lost write shows in their history. No accident destroys more than one disk, so
//! every answered write must survive.
//!
//! Nodes 0 and 1 keep their numbers: they are a majority of the configuration file, and could
//! bootstrap a second cluster from it. The third member gets a new number whenever it is replaced.
//!
//! Random kills are suspended whenever the victim could be the node that is needed to detect the
//! accident.

use super::moving::{CLUSTER_SIZE, Mover, NodeAddresses, OPERATIONS_MIN, STEP_TIMEOUT, addresses};
use super::request::{Attempt, HttpRequest};
use crate::programs::{copy_data, send_signal, suspend, text};
use crate::random::Random;
use serde_json::Value;
use std::fs;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// The verdict on the accidents themselves.
pub(super) const RECOVERS: &str = "each wrong store is fenced, no other is, and the cluster recovers";

type Accident = fn(&mut Mover<'_>) -> Result<(), String>;

const KINDS: [(&str, Accident); 9] = [
    ("a wiped node starts again, and gets a new number", |mover| mover.wipe_and_renumber()),
    ("a wiped node starts again, and keeps its number", |mover| mover.wipe_and_admit()),
    ("two nodes start without their disks", |mover| mover.unmount_two()),
    ("a node returns that was removed while it was off", |mover| mover.return_removed()),
    ("a copy of a stopped node starts beside it", |mover| mover.start_copy(false)),
    ("a copy of a running node starts beside it", |mover| mover.start_copy(true)),
    ("a node starts on an old copy of its disk", |mover| mover.restore_old_copy()),
    ("a node is to be removed while another is silent", |mover| mover.remove_beside_silent()),
    ("a new node starts while all members are silent", |mover| mover.join_alone()),
];

fn error_text(error: std::io::Error) -> String {
    error.to_string()
}

impl Mover<'_> {
    /// Causes the accident for `round`, waits until the cluster has recovered, and returns the
    /// accident's name. Each kind whose name contains `only` occurs once before any is repeated.
    pub(super) fn cause_accident(&mut self, round: usize, only: &str) -> Result<&'static str, String> {
        let mut deck: Vec<_> = KINDS.into_iter().filter(|(name, _)| name.contains(only)).collect();
        let pass = round.checked_div(deck.len()).ok_or(format!("there is no accident {only:?}"))?;
        let mut random = Random::new(self.settings.seed, 2000 + pass as u64);
        for last in (1..deck.len()).rev() {
            deck.swap(last, random.below(last as u64 + 1) as usize);
        }
        let (name, accident) = deck[round % deck.len()];
        self.is_killing = false;
        self.await_healthy()?;
        // The first accident, too, needs writes that it could lose.
        self.await_operations(OPERATIONS_MIN)?;
        self.print_step(name);
        accident(self).map_err(|why| format!("{name}: {why}"))?;
        self.is_killing = true;
        self.await_healthy().map_err(|why| format!("after {name}: {why}"))?;
        Ok(name)
    }

    fn members(&self) -> Vec<usize> {
        self.launcher.running()
    }

    fn child(&self, node: usize) -> &Child {
        self.launcher.child(node).expect("a member runs")
    }

    fn any_member(&mut self) -> usize {
        let members = self.members();
        *self.random.pick(&members)
    }

    fn third(&self) -> usize {
        self.members()[CLUSTER_SIZE - 1]
    }

    /// Repeats a request to `node` until the answer satisfies `holds`.
    fn await_answer(
        &mut self,
        node: usize,
        request: HttpRequest<'_>,
        what: &str,
        holds: impl Fn(u16, &Value) -> bool,
    ) -> Result<(u16, Value), String> {
        let end = Instant::now() + STEP_TIMEOUT;
        loop {
            self.kill_one_if_due()?;
            match self.sender.send(self.load.http_addresses[node], request, &[], 4000) {
                Attempt::Answer(status, body) if holds(status, &body) => return Ok((status, body)),
                last if Instant::now() > end => {
                    return Err(format!(
                        "node {node} is not {what} within {STEP_TIMEOUT:?}; its last answer was {last:?}"
                    ));
                }
                _ => std::thread::park_timeout(Duration::from_millis(20)),
            }
        }
    }

    /// Waits until every node is ready, and knows that all members are voters with a registered
    /// disk ID.
    fn await_healthy(&mut self) -> Result<(), String> {
        let votes = |member: &Value| member["role"] == "voter" && member["store"].is_string();
        for node in self.members() {
            self.await_answer(node, HttpRequest::new("GET", "/readyz", ""), "ready", |status, _| status == 200)?;
            self.await_answer(node, HttpRequest::new("GET", "/members", ""), "one of three voters", |_, body| {
                let members = body["members"].as_array();
                body["settled"] == true && members.is_some_and(|all| all.len() == CLUSTER_SIZE && all.iter().all(votes))
            })?;
        }
        Ok(())
    }

    /// Waits until `node` says that it is fenced or removed, and lets the clients try it.
    fn await_fence(&mut self, node: usize) -> Result<(), String> {
        let is_out = |_, status: &Value| status["fenced"].is_string() || status["removed"] == true;
        self.await_answer(node, HttpRequest::new("GET", "/status", ""), "fenced", is_out)?;
        self.await_operations(self.load.operations() + OPERATIONS_MIN / 4)
    }

    /// Starts `node` again on an empty disk, with its unchanged command.
    fn wipe(&mut self, node: usize) -> Result<(), String> {
        let arguments = self.kill(node)?;
        fs::remove_dir_all(self.data(node)).map_err(error_text)?;
        self.start(node, arguments)?;
        self.is_killing = true;
        self.await_fence(node)
    }

    fn wipe_and_renumber(&mut self) -> Result<(), String> {
        let old = self.third();
        self.wipe(old)?;
        self.replace(old, old + 1)?;
        self.leave(&[old])
    }

    /// In a move, a new node nearly always hears the leader before its own election timeout.
    fn join_alone(&mut self) -> Result<(), String> {
        let members = self.members();
        let old = self.third();
        let command = self.add(old, old + 1)?;
        members.iter().for_each(|node| suspend(self.child(*node)));
        // A read waits for a leader, and for longer than an election takes.
        let read = HttpRequest::new("GET", "/kvstore/alone", "");
        let answer =
            self.join(old + 1, &command).and_then(|()| self.await_answer(old + 1, read, "running", |_, _| true));
        members.iter().for_each(|node| send_signal(self.child(*node), "CONT"));
        match answer? {
            (503, _) => self.leave(&[old]),
            (status, body) => Err(format!("the new node answers a read by itself: {status} {body}")),
        }
    }

    fn wipe_and_admit(&mut self) -> Result<(), String> {
        let wiped = self.any_member();
        self.wipe(wiped)?;
        // The command asks the third node.
        self.is_killing = false;
        let peer = usize::from(wiped == 0);
        for other in self.members().into_iter().filter(|node| *node != wiped) {
            self.await_answer(other, HttpRequest::new("GET", "/readyz", ""), "ready", |status, _| status == 200)?;
        }
        let arguments = self.kill(peer)?;
        let mut command = Command::new(&self.settings.node);
        command
            .args(["replace", "config.json", &peer.to_string(), &wiped.to_string()])
            .current_dir(self.launcher.directory());
        let output = command.output().map_err(error_text)?;
        self.start(peer, arguments)?;
        if output.status.success() { Ok(()) } else { Err(format!("`node replace` says: {}", text(&output.stderr))) }
    }

    fn unmount_two(&mut self) -> Result<(), String> {
        let both = [0, 1];
        for node in both {
            let arguments = self.kill(node)?;
            fs::rename(self.data(node), self.data(node).with_extension("aside")).map_err(error_text)?;
            self.start(node, arguments)?;
        }
        let is_fenced = |_, status: &Value| status["fenced"].is_string();
        for node in both {
            self.await_answer(node, HttpRequest::new("GET", "/status", ""), "fenced", is_fenced)?;
        }
        both.into_iter().try_for_each(|node| self.swap_disk(node))
    }

    /// Starts `node` again on the directory that was put aside, and deletes its present one.
    fn swap_disk(&mut self, node: usize) -> Result<(), String> {
        let arguments = self.kill(node)?;
        let data = self.data(node);
        fs::remove_dir_all(&data).and_then(|()| fs::rename(data.with_extension("aside"), &data)).map_err(error_text)?;
        self.start(node, arguments)
    }

    fn return_removed(&mut self) -> Result<(), String> {
        let old = self.third();
        let arguments = self.kill(old)?;
        self.is_killing = true;
        self.replace(old, old + 1)?;
        self.await_removal(&[old])?;
        self.start(old, arguments)?;
        self.await_fence(old)?;
        self.leave(&[old])
    }

    /// Copies the directory of `node` to `to` while the node is stopped, and waits until both peers
    /// have completed a handshake with its next incarnation.
    fn copy_stopped(&mut self, node: usize, to: &std::path::Path) -> Result<(), String> {
        let arguments = self.kill(node)?;
        copy_data(&self.data(node), to);
        self.start(node, arguments)?;
        // A removal is allowed only if the two voters that would stay shake hands.
        let others: Vec<usize> = self.members().into_iter().filter(|other| *other != node).collect();
        for (asked, removed) in [(others[0], others[1]), (others[1], others[0])] {
            let path = format!("/members/{removed}?dry_run=true");
            self.await_answer(asked, HttpRequest::new("DELETE", &path, ""), "in contact", |status, _| status == 200)?;
        }
        Ok(())
    }

    fn start_copy(&mut self, is_running: bool) -> Result<(), String> {
        // The copy has the last addresses, which no member ever gets.
        let node = self.any_member();
        let copy = self.load.http_addresses.len() - 1;
        let data = self.data(copy);
        if is_running {
            suspend(self.child(node));
            copy_data(&self.data(node), &data);
            send_signal(self.child(node), "CONT");
        } else {
            self.copy_stopped(node, &data)?;
        }
        let ip = self.load.http_addresses[0].ip();
        let NodeAddresses { rpc, http } = addresses(node, ip);
        let NodeAddresses { rpc: new_rpc, http: new_http } = addresses(copy, ip);
        let moved = |text: &str| {
            let text = text.replace(&format!("data{node}"), &format!("data{copy}"));
            text.replace(&rpc.to_string(), &new_rpc.to_string()).replace(&http.to_string(), &new_http.to_string())
        };
        let config = fs::read_to_string(self.launcher.config()).map_err(error_text)?;
        fs::write(self.launcher.directory().join("copy.json"), moved(&config)).map_err(error_text)?;
        let arguments = self.arguments[&node].iter().map(|word| moved(word).replace("config.json", "copy.json"));
        self.start(copy, arguments.collect())?;
        self.load.change_targets(|targets| targets.push(copy));
        let fenced = self.await_fence(copy);
        self.load.change_targets(|targets| targets.retain(|node| *node != copy));
        self.kill(copy)?;
        fenced.and(fs::remove_dir_all(data).map_err(error_text))
    }

    fn restore_old_copy(&mut self) -> Result<(), String> {
        let node = self.any_member();
        let data = self.data(node);
        let old = data.with_extension("old");
        self.copy_stopped(node, &old)?;
        self.await_operations(self.load.operations() + OPERATIONS_MIN / 4)?;
        let arguments = self.kill(node)?;
        fs::remove_dir_all(&data).and_then(|()| fs::rename(old, &data)).map_err(error_text)?;
        self.start(node, arguments)?;
        self.is_killing = true;
        let aside = data.join("damaged");
        let is_repaired = |status, _: &Value| status == 200 && aside.exists();
        self.await_answer(node, HttpRequest::new("GET", "/readyz", ""), "repaired", is_repaired)?;
        // Otherwise the node would not be repaired a second time.
        fs::remove_dir_all(&aside).map_err(error_text)
    }

    fn remove_beside_silent(&mut self) -> Result<(), String> {
        let members = self.members();
        let first = self.random.below(CLUSTER_SIZE as u64) as usize;
        let [silent, asked, healthy] = [0, 1, 2].map(|place| members[(first + place) % CLUSTER_SIZE]);
        suspend(self.child(silent));
        let path = format!("/members/{healthy}");
        let is_final = |status, body: &Value| status != 503 || body["code"] == "too_few_voters";
        let answer = self.await_answer(asked, HttpRequest::new("DELETE", &path, ""), "done with the removal", is_final);
        send_signal(self.child(silent), "CONT");
        match answer? {
            (503, _) => Ok(()),
            (status, body) => Err(format!("the removal of node {healthy} is not refused: {status} {body}")),
        }
    }
}
