//! Test helpers: hosts that run `node` or `paxos-etcd`, and methods that act as an operator who
//! follows the advice in a message.

use super::FENCES;
use crate::identity::until_all_voting;
use paxos_harness::programs::{directory, kv, workspace};
use paxos_harness::{Cluster, text, until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Binary {
    Node,
    Etcd,
}

/// Host N has its disk in the directory `dataN`.
pub(super) struct Hosts {
    pub(super) cluster: Cluster,
    /// The address at which each host listens for peers.
    pub(super) peers: Vec<String>,
    /// The command that starts each host's node.
    pub(super) start_commands: Vec<String>,
}

/// Returns the texts in backquotes between the words `from` and the end of their sentence.
#[track_caller]
pub(super) fn quoted_commands<'a>(message: &'a str, from: &str) -> Vec<&'a str> {
    let (_, rest) = message.split_once(from).unwrap_or_else(|| panic!("{from:?} is not in: {message}"));
    rest.split(". ").next().unwrap().split('`').skip(1).step_by(2).collect()
}

pub(super) fn remedy(finding: &Value) -> &str {
    finding["remedy"].as_str().unwrap()
}

impl Hosts {
    pub(super) fn new(binary: Binary, count: usize, fields: &[(&str, Value)]) -> Hosts {
        let cluster = Cluster::new(count, fields);
        // A copy, since the script may have lost its executable bit in a zip.
        let paths = [workspace().join("tests/node/advice/etcdctl.py"), cluster.directory.path().join("etcdctl")];
        assert!(Command::new("install").args(paths).status().unwrap().success());
        let config: Value = serde_json::from_slice(&fs::read(&cluster.config).unwrap()).unwrap();
        let peers = Vec::from_iter((0..count).map(|n| config["nodes"][n]["rpc"].as_str().unwrap().to_owned()));
        let list = Vec::from_iter((0..count).map(|n| format!("m{n}=http://{}", peers[n]))).join(",");
        let unit = |n: usize| match binary {
            Binary::Node => format!("node config.json {n}"),
            Binary::Etcd => format!(
                "paxos-etcd --name m{n} --data-dir data{n} --listen-peer-urls http://{0} --initial-advertise-peer-urls \
                 http://{0} --listen-client-urls http://{1} --advertise-client-urls http://{1} \
                 --initial-cluster {list}",
                peers[n], cluster.http_addresses[n]
            ),
        };
        Hosts { start_commands: (0..count).map(unit).collect(), cluster, peers }
    }

    /// Starts a cluster with the data that must survive: the key `owner` with the value "real".
    pub(super) fn start_with_data(binary: Binary, count: usize, fields: &[(&str, Value)]) -> Hosts {
        let mut hosts = Hosts::new(binary, count, fields);
        if binary == Binary::Node {
            (0..count).for_each(|host| hosts.cluster.init(host));
        }
        hosts.bootstrap("real");
        hosts
    }

    /// Starts all hosts, and writes the key `owner`.
    pub(super) fn bootstrap(&mut self, owner: &str) {
        let all = 0..self.start_commands.len();
        self.start(all.clone());
        all.clone().for_each(|host| self.put(host, "owner", owner));
        if self.cluster.status(0).unwrap()["level"]["present"] != 0 {
            until_all_voting(&self.cluster, all.len());
        }
        // Each node saves that the write of `owner` is decided only when it votes on a later write.
        all.for_each(|host| self.put(host, "probe", "1"));
    }

    pub(super) fn put(&self, host: usize, key: &str, value: &str) {
        until("a write", || self.cluster.put(host, key, value, None).filter(|answer| answer.status == 200));
    }

    fn shell(&self, command: &str) -> Command {
        let mut shell = Command::new("/bin/sh");
        let here = self.cluster.directory.path();
        let path = format!("{}:{}:{}", directory().display(), std::env::var("PATH").unwrap(), here.display());
        shell.args(["-c", command]).current_dir(here).env_clear().env("PATH", path);
        shell.env("PAXOS_ENDPOINTS", format!("http://{}", self.cluster.http_addresses[0]));
        shell
    }

    /// Repeats `command` until it succeeds, as during an election. Returns what it prints.
    pub(super) fn run(&self, command: &str) -> String {
        until(command, || {
            let output = self.shell(command).output().unwrap();
            eprintln!("$ {command}\n{}", text(&output.stderr));
            output.status.success().then(|| text(&output.stdout))
        })
    }

    /// Runs `command`, which must fail. Returns all that it prints.
    pub(super) fn run_failing(&self, command: &str) -> String {
        let output = self.shell(command).output().unwrap();
        assert!(matches!(output.status.code(), Some(1 | 2)), "{command}: {output:?}");
        text(&[output.stdout, output.stderr].concat())
    }

    pub(super) fn start(&mut self, hosts: impl IntoIterator<Item = usize>) {
        for host in hosts {
            self.cluster.start_as(host, &mut self.shell(&format!("exec {}", self.start_commands[host])));
        }
    }

    pub(super) fn stop(&mut self, hosts: impl IntoIterator<Item = usize>) {
        for host in hosts {
            if self.cluster.is_running(host) {
                self.cluster.terminate(host);
            }
        }
    }

    /// Stops the hosts, and exchanges the disk of each with the one called `name`, which is empty
    /// at first.
    pub(super) fn swap_disks(&mut self, hosts: impl IntoIterator<Item = usize>, name: &str) {
        for n in hosts {
            self.stop([n]);
            self.run(&format!("mkdir -p {name}{n} && mv data{n} out && mv {name}{n} data{n} && mv out {name}{n}"));
        }
    }

    /// Waits for the fence with this `name`, and returns its message.
    pub(super) fn fence(&self, name: &str, host: usize) -> String {
        let (_, words) = FENCES.iter().find(|(known, _)| *known == name).unwrap();
        until(name, || self.cluster.status(host)?["fenced"].as_str().filter(|why| why.contains(words)).map(Into::into))
    }

    pub(super) fn doctor(&self, host: usize) -> Value {
        serde_json::from_str(&kv(&self.cluster.http_addresses[host..=host], &["doctor", "--json"]).1).unwrap()
    }

    /// Waits until the doctor, asked at `host`, has a finding with this `code` and these `words`.
    pub(super) fn finding(&self, code: &str, host: usize, words: &str) -> Value {
        until(code, || {
            let findings = self.doctor(host)["findings"].take();
            findings.as_array()?.iter().find(|it| it["code"] == code && it.to_string().contains(words)).cloned()
        })
    }

    /// Stops `host`, runs the commands that follow the words `from`, and starts it as they say.
    pub(super) fn follow_advice(&mut self, host: usize, message: &str, from: &str) {
        self.stop([host]);
        let member = (host + 1) % self.start_commands.len();
        let message =
            message.replace("URL-OF-A-SERVING-MEMBER", &format!("http://{}", self.cluster.http_addresses[member]));
        let printed: String = quoted_commands(&message, from).into_iter().map(|command| self.run(command)).collect();
        for line in printed.lines() {
            match line.split_once('=') {
                Some(("ETCD_INITIAL_CLUSTER", list)) => {
                    self.start_commands[host] += &format!(" --initial-cluster {list}")
                }
                Some(("ETCD_INITIAL_CLUSTER_STATE", it)) => {
                    self.start_commands[host] += &format!(" --initial-cluster-state {it}")
                }
                _ => {}
            }
            if let Some(command) = serde_json::from_str::<Value>(line).unwrap_or_default()["command"].as_str() {
                self.start_commands[host] = command.into();
            }
        }
        self.start([host]);
    }

    /// Like `follow_advice`, but for advice in which `host` keeps its node number. Runs the
    /// first command at `host`, and one of the remaining commands at each peer.
    pub(super) fn follow_advice_at_each_host(&mut self, host: usize, message: &str, from: &str) {
        let order = [host].into_iter().chain((0..self.start_commands.len()).filter(|peer| *peer != host));
        for (at, command) in order.zip(quoted_commands(message, from)) {
            self.stop([at]);
            self.run(command);
            self.start([at]);
        }
    }

    /// Stops all hosts, runs this `node recover` and the commands that it prints, and returns the
    /// hosts of the new cluster.
    pub(super) fn recover(&mut self, command: &str) -> Vec<usize> {
        self.stop(0..self.start_commands.len());
        let asked = self.run_failing(command);
        let printed = self.run(asked.lines().find(|line| line.starts_with("node recover ")).expect(&asked));
        let mut hosts = Vec::new();
        for (line, host) in printed.lines().flat_map(|line| (0..self.peers.len()).map(move |host| (line, host))) {
            if line.starts_with("node join") && line.contains(&self.peers[host])
                || line.starts_with("paxos-etcd") && line.contains(&format!("/data{host}/"))
            {
                self.start_commands[host] = line.replace("paxos-etcd ITS-OTHER-FLAGS", &self.start_commands[host]);
                hosts.push(host);
            }
        }
        assert!(!hosts.is_empty(), "{printed}");
        self.start(hosts.clone());
        hosts
    }

    /// Asserts that the hosts vote, have the real data and accept writes, and that `kv doctor`
    /// reports no critical finding.
    pub(super) fn assert_data_is_served(&self, hosts: impl IntoIterator<Item = usize>) {
        let hosts = Vec::from_iter(hosts);
        for host in hosts.iter().copied() {
            self.put(host, "probe", "2");
            let read = until("a read", || self.cluster.get(host, "owner").filter(|answer| answer.status != 503));
            assert_eq!(read.body["val"], json!("real"), "at host {host}");
            until("a voter", || self.cluster.status(host).filter(|status| status["learner"] == false));
        }
        until("no critical finding", || (self.doctor(hosts[0])["findings"][0]["severity"] != "critical").then_some(()));
    }
}
