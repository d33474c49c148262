//! The results of all rows, as tables in Markdown and as JSON.

use crate::cluster::System;
use crate::figures::{Figure, Table};
use crate::light::CONNECTIONS;
use crate::plan::Plan;
use crate::rows::Row;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The result of one row, on one system, in one round.
pub(crate) struct Sample {
    pub(crate) row: Row,
    /// The rate of an open loop.
    pub(crate) rate: Option<f64>,
    pub(crate) system: System,
    pub(crate) figures: Vec<Figure>,
}

/// All results, and the conditions under which they were measured.
pub(crate) struct Report {
    conditions: Vec<(&'static str, String)>,
    systems: Vec<System>,
    pub(crate) samples: Vec<Sample>,
    /// Why measurements are missing.
    pub(crate) failures: Vec<String>,
}

/// One figure in all rounds.
struct Spread {
    median: f64,
    least: f64,
    most: f64,
}

impl Report {
    /// An empty report on `plan`.
    pub(crate) fn new(plan: &Plan) -> Report {
        let mut conditions = vec![
            ("date", said("date", &["-u", "+%Y-%m-%d %H:%M UTC"])),
            ("machine", machine()),
            ("directory", filesystem(&plan.paths.directory)),
        ];
        for system in &plan.systems {
            let program = plan.paths.program(*system).to_string_lossy();
            conditions.push((system.name(), format!("{}, {program}", said(&program, &["--version"]))));
        }
        let rounds = plan.rounds;
        let seconds = plan.time.as_secs_f64();
        let keys = plan.keys;
        conditions.extend([
            ("figures", format!("median (least–most) of {rounds} alternating round(s) of {seconds} s")),
            (
                "load",
                format!("{keys} keys, about {CONNECTIONS} connections, at the leader unless a row says otherwise"),
            ),
            ("settings", "those that the systems ship with; each write is synced on a majority".into()),
        ]);
        if plan.tails && plan.rate.is_none() && plan.rows.iter().any(|row| row.has_tail()) {
            let reference = plan.reference().name();
            conditions
                .push(("open loops", format!("half of the highest median rate of {reference} for such requests")));
        }
        Report { conditions, systems: plan.systems.clone(), samples: Vec::new(), failures: Vec::new() }
    }

    /// The highest median rate of `system` for the requests of `row`, with any number of clients.
    /// If `system` cannot serve them, it is ours.
    pub(crate) fn highest_rate(&self, row: Row, system: System) -> Option<f64> {
        let highest = |system| {
            let rows = self.samples.iter().map(|sample| sample.row).filter(|other| other.has_requests_of(row));
            rows.filter_map(|row| Some(self.spread(row, system, Table::Rate, None)?.median)).reduce(f64::max)
        };
        highest(system).or_else(|| highest(System::Ours))
    }

    /// The figure of `table` that has `name`, or its only one.
    fn spread(&self, row: Row, system: System, table: Table, name: Option<&str>) -> Option<Spread> {
        let samples = self.samples.iter().filter(|sample| (sample.row, sample.system) == (row, system));
        let figures = samples.flat_map(|sample| &sample.figures);
        let figures = figures.filter(|figure| figure.table == table && name.is_none_or(|name| figure.name == name));
        let mut values: Vec<f64> = figures.map(|figure| figure.value).collect();
        values.sort_by(f64::total_cmp);
        let least = *values.first()?;
        let most = *values.last()?;
        Some(Spread { median: values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]), least, most })
    }

    /// The report as Markdown.
    pub(crate) fn markdown(&self) -> String {
        let mut text: String = self.conditions.iter().map(|(name, it)| format!("- {name}: {it}\n")).collect();
        text.extend(self.failures.iter().map(|failure| format!("- **failed**: {failure}\n")));
        let tables: BTreeSet<Table> = self.samples.iter().flat_map(|it| &it.figures).map(|it| it.table).collect();
        for table in tables {
            let mut rows = Vec::new();
            let mut names = Vec::new();
            for sample in &self.samples {
                for figure in sample.figures.iter().filter(|figure| figure.table == table) {
                    push_new(&mut rows, (sample.row, sample.rate));
                    push_new(&mut names, figure.name.as_str());
                }
            }
            let mut lines = match table {
                Table::Threads => self.threads(&rows, &names),
                _ => self.comparison(table, &rows, &names),
            };
            lines.insert(1, vec!["---".into(); lines[0].len()]);
            text += &format!("\n{}:\n\n", table.title());
            text.extend(lines.iter().map(|cells| format!("| {} |\n", cells.join(" | "))));
        }
        text
    }

    /// The cells of a table with a column for each system, and the ratios of our medians to theirs.
    fn comparison(&self, table: Table, rows: &[(Row, Option<f64>)], names: &[&str]) -> Vec<Vec<String>> {
        let mut head = vec!["row".to_owned(), "load".into()];
        head.extend((names.len() > 1).then(|| "figure".into()));
        head.extend(self.systems.iter().map(|system| system.name().into()));
        head.extend(self.systems[1..].iter().map(|system| format!("ours / {}", system.name())));
        let mut lines = vec![head];
        for (row, rate) in rows {
            for name in names {
                let spreads: Vec<_> = self.systems.iter().map(|it| self.spread(*row, *it, table, Some(name))).collect();
                let cell = |it: &Spread| match it.median.is_nan() {
                    true => "not available".to_owned(),
                    false => format!("{} ({}–{})", number(it.median), number(it.least), number(it.most)),
                };
                let ratio = |other: &Option<Spread>| {
                    let ratio = spreads[0].as_ref()?.median / other.as_ref()?.median;
                    ratio.is_finite().then(|| format!("{ratio:.2}"))
                };
                let mut line = vec![row.name.to_owned(), row.describe(*rate)];
                line.extend((names.len() > 1).then(|| (*name).into()));
                line.extend(spreads.iter().map(|spread| spread.as_ref().map(cell).unwrap_or_default()));
                line.extend(spreads[1..].iter().map(|other| ratio(other).unwrap_or_default()));
                lines.push(line);
            }
        }
        lines
    }

    /// The cells of a table with our medians, and a column for each thread.
    fn threads(&self, rows: &[(Row, Option<f64>)], names: &[&str]) -> Vec<Vec<String>> {
        let mut lines = vec![["row"].iter().chain(names).map(|name| (*name).to_owned()).collect()];
        for (row, _) in rows {
            let spreads = names.iter().map(|name| self.spread(*row, System::Ours, Table::Threads, Some(name)));
            let cells = spreads.map(|spread| spread.map(|it| number(it.median)).unwrap_or_default());
            lines.push([row.name.to_owned()].into_iter().chain(cells).collect());
        }
        lines
    }

    /// The report as JSON, with each round by itself.
    pub(crate) fn json(&self) -> Value {
        let sample = |Sample { row, rate, system, figures }: &Sample| {
            let figures: Map<_, _> = figures.iter().map(|it| (it.name.clone(), it.value.into())).collect();
            json!({ "row": row.name, "open_loop_rate": rate, "system": system.name(), "figures": figures })
        };
        let conditions: Map<_, _> = self.conditions.iter().map(|(name, it)| ((*name).into(), json!(it))).collect();
        let samples: Vec<Value> = self.samples.iter().map(sample).collect();
        json!({ "conditions": conditions, "failures": self.failures, "samples": samples })
    }
}

fn push_new<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}

/// Formats a number with about three significant digits, or as a whole number if it has more.
fn number(value: f64) -> String {
    let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
    format!("{value:.decimals$}")
}

/// The first line that `program` prints, or "unknown".
fn said(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.lines().next().unwrap_or("unknown").to_owned()
}

fn machine() -> String {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let info = |path, name: &str| {
        let text: String = read(path);
        let line = text.lines().find(|line| line.starts_with(name)).and_then(|line| line.split_once(':'));
        line.map_or_else(|| "unknown".to_owned(), |(_, value)| value.trim().to_owned())
    };
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    format!(
        "{cores} cores of {}, {} of memory, Linux {}",
        info("/proc/cpuinfo", "model name"),
        info("/proc/meminfo", "MemTotal"),
        read("/proc/sys/kernel/osrelease").trim()
    )
}

/// The file system that `directory` is on, and its device.
fn filesystem(directory: &Path) -> String {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    let parts = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let holds = parts.filter(|parts| parts.len() > 2 && directory.starts_with(parts[1]));
    let closest = holds.max_by_key(|parts| parts[1].len());
    let kind = closest.map_or_else(|| "unknown".to_owned(), |parts| format!("{} on {}", parts[2], parts[0]));
    format!("{}, {kind}; the data of both systems", directory.display())
}
