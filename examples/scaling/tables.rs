//! Prints the predicted performance of clusters in which each node has a machine and a disk of its
//! own. The predictions rest on costs that were measured on one machine.

use crate::predict::{Deployment, Setting, predict};
use crate::stages::{Costs, NODES, VALUES};

/// The number of connections that a node accepts, and the number of requests that it lets wait.
const REQUESTS: [usize; 2] = [1024, 4096];
const PIPELINES: [u64; 3] = [1, 8, 32];
const CORES: [f64; 4] = [2.0, 4.0, 8.0, 16.0];

pub(crate) fn print(costs: &Costs) {
    let apart = |cores, nodes, round_trip_ms: f64, pipeline, requests, value| {
        let round_trip = round_trip_ms / 1e3;
        let setting = Setting { deployment: Deployment::Apart, cores, nodes, round_trip, pipeline, requests, value };
        let predicted = predict(costs, &setting);
        format!("{:.0} ({})", predicted.rate, predicted.bound)
    };
    println!(
        "\nA machine and a disk for each node, 0.1 ms between them, {} clients, by processors of each:\n",
        REQUESTS[0]
    );
    println!("| nodes | value, B | {} |", CORES.map(|cores| cores.to_string()).join(" | "));
    println!("|---|---|---|---|---|---|");
    for nodes in NODES {
        for value in VALUES {
            let cells = CORES.map(|cores| apart(cores, nodes, 0.1, 1, REQUESTS[0], value));
            println!("| {nodes} | {value} | {} |", cells.join(" | "));
        }
    }
    println!("\nThe same with 8 processors each, by round trip and pipeline:\n");
    println!(
        "| nodes | value, B | clients | round trip, ms | {} |",
        PIPELINES.map(|p| format!("pipeline {p}")).join(" | ")
    );
    println!("|---|---|---|---|---|---|---|");
    for nodes in NODES {
        for value in VALUES {
            for requests in REQUESTS {
                for round_trip_ms in [1.0, 10.0, 100.0] {
                    let cells = PIPELINES.map(|pipeline| apart(8.0, nodes, round_trip_ms, pipeline, requests, value));
                    println!("| {nodes} | {value} | {requests} | {round_trip_ms} | {} |", cells.join(" | "));
                }
            }
        }
    }
}
