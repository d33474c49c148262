//! The goals of our store, as ratios to etcd with the same gRPC client, and whether a run met them.

use crate::api::Api;
use crate::cluster::System;
use crate::meter::Measured;
use crate::plan::{Case, Kind, LARGE, SMALL};
use crate::report::{Memory, Report};
use std::fmt::Write;

/// The bound of a ratio.
#[derive(Clone, Copy, Debug)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A goal, and the ratio that was measured.
struct Goal {
    load: String,
    /// What is divided by what.
    figure: &'static str,
    bound: Bound,
    ratio: f64,
}

/// The goals for `case`, as far as both sides of their ratios were measured.
fn of_case(report: &Report, case: Case) -> Option<Vec<Goal>> {
    let ours = report.total(case, Api::grpc(System::Ours))?;
    let other = match case.kind {
        Kind::Watched => report.total(Case { kind: Kind::Unwatched, ..case }, Api::grpc(System::Ours))?,
        _ => report.total(case, Api::grpc(System::Etcd))?,
    };
    let goal = |figure, bound, of: fn(&Measured) -> f64| Goal {
        load: report.describe(case),
        figure,
        bound,
        ratio: of(&ours) / of(&other),
    };
    let rate = |figure, least| Some(vec![goal(figure, Bound::AtLeast(least), Measured::rate)]);
    let least = match (case.kind, case.bytes) {
        (Kind::Puts | Kind::Reads, SMALL) => 3.0,
        (Kind::Puts, LARGE) | (Kind::Updates, _) => 2.5,
        (Kind::Events, _) => return rate("events a second", 2.0),
        (Kind::Watched, _) => return rate("rate to ours without them", 0.9),
        (Kind::Leases, _) => return Some(vec![goal("CPU", Bound::AtMost(1.0), Measured::cost_us)]),
        (Kind::Pages, _) => return rate("speed", 3.0),
        _ => return None,
    };
    match case.clients {
        _ if case.tail => Some(vec![
            goal("p99", Bound::AtMost(1.0), |it| it.latency_ms(0.99)),
            goal("p99.9", Bound::AtMost(1.0), |it| it.latency_ms(0.999)),
        ]),
        // With `--rate`, both stores have the rate that was asked for.
        _ if report.plan.rate.is_some() => None,
        1 => Some(vec![goal("p50", Bound::AtMost(0.6), |it| it.latency_ms(0.5))]),
        64 | 256 => rate("rate", least),
        _ => None,
    }
}

fn of_memory(report: &Report) -> Option<[Goal; 2]> {
    let of = |system| report.memories.iter().find(|memory| memory.system == system);
    let (ours, etcd) = of(System::Ours).zip(of(System::Etcd))?;
    let goal = |figure, pick: fn(&(u64, u64)) -> u64| {
        let sum = |memory: &Memory| memory.nodes.iter().map(pick).sum::<u64>() as f64;
        let load = format!("memory with {} keys of {SMALL} B", report.plan.held);
        Goal { load, figure, bound: Bound::AtMost(0.5), ratio: sum(ours) / sum(etcd) }
    };
    Some([goal("peak with mapped files", |node| node.0), goal("without mapped files", |node| node.1)])
}

/// Writes the table of all goals that were measured.
pub(crate) fn write(report: &Report, text: &mut String) -> std::fmt::Result {
    let mut goals: Vec<Goal> = report.cases().into_iter().filter_map(|case| of_case(report, case)).flatten().collect();
    goals.extend(of_memory(report).into_iter().flatten());
    if !goals.is_empty() {
        writeln!(text, "\nGoals; a ratio is ours divided by etcd's, both over gRPC:\n")?;
        writeln!(text, "| load | goal | measured ratio | met |\n|---|---|---|---|")?;
    }
    for Goal { load, figure, bound, ratio } in goals {
        let (sign, limit, met) = match bound {
            Bound::AtLeast(limit) => ('≥', limit, ratio >= limit),
            Bound::AtMost(limit) => ('≤', limit, ratio <= limit),
        };
        writeln!(text, "| {load} | {figure} {sign} {limit} | {ratio:.2} | {} |", if met { "yes" } else { "**no**" })?;
    }
    Ok(())
}
