//! The command `check` itself: runs the chosen scopes, prints the result, compares it with the
//! record of the last successful check, and derives the exit status.

use super::arguments::{CheckArguments, SUBCOMMANDS};
use super::catalogue::{Catalogue, RunOptions, ScopeInfo};
use super::console::Console;
use super::nearest::unknown_name_error;
use super::runs::{Task, Until, run_all};
use super::{harm, paths, relevance};
use crate::rules::verdict::{Conclusion, conclude, coverage};
use crate::{
    engine,
    record::{self, Status, built},
    report::{
        Harm, RunReport, ScopeReport, Totals, files,
        summary::{Context, summary},
        table,
        violations::{self, Violation},
    },
};
use std::cmp::Reverse;
use std::path::Path;
use std::time::Duration;

/// The default limit, in MiB, on the memory of the process while it checks one of the scopes that
/// run by default. A bug in the replica can make the number of states infinite, so there is always
/// a limit.
const MEMORY_MIB: u64 = 6144;
/// The default memory limit of the process in a larger scope, in MiB.
const MEMORY_MIB_LARGE: u64 = 12288;
/// The default time limit of a default scope, in seconds.
const SECONDS: u64 = 300;
/// The default time limit of a larger scope, in seconds.
const SECONDS_LARGE: u64 = 1500;

/// The time limit of the search for a shorter counterexample with `--total-seconds`, in seconds.
const SHORTENING_SECONDS_QUICK: u64 = 2;

/// The default time limit of the search for harm, in seconds.
const HARM_SECONDS: u64 = 60;

/// The limits of a single search, which by default are those of a larger scope.
pub(super) fn limits_of_larger_scope(seconds: Option<u64>, memory_mib: Option<u64>) -> engine::Limits {
    let time = Duration::from_secs(seconds.unwrap_or(SECONDS_LARGE));
    engine::Limits {
        time: Some(time),
        unique: None,
        memory: Some(memory_mib.unwrap_or(MEMORY_MIB_LARGE).saturating_mul(1 << 20)),
    }
}

/// Runs the scopes that `arguments` ask for, and returns the exit status. Fails with a one-line
/// message if the arguments are wrong or a file cannot be written.
pub(super) fn run(
    catalogue: &dyn Catalogue,
    arguments: &CheckArguments,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    let scopes = catalogue.scopes();
    let chosen = choose(&scopes, arguments)?;
    let prints_json = arguments.json.as_deref() == Some(Path::new(files::OUTPUT));
    if arguments.list {
        console.say(&if prints_json { list_as_json(catalogue, &chosen) } else { list(catalogue, &chosen) });
        return Ok(0);
    }
    if chosen.is_empty() {
        return Err("there is no scope to run; `check --list` shows all".into());
    }
    if let Some(property) = &arguments.property {
        let ensure_checked =
            |scope: &&ScopeInfo| catalogue.ensure_judged(property, &scope.name, !arguments.no_reductions);
        chosen.iter().try_for_each(ensure_checked)?;
    }
    files::prepare(console.directory)?;
    if let Some(file) = &arguments.json {
        files::ensure_writable(file).map_err(|error| format!("--json: {error}"))?;
    }
    let mut defaults = scopes.iter().filter(|scope| scope.default).peekable();
    let every_default =
        catalogue.is_recorded() && defaults.peek().is_some() && defaults.all(|scope| chosen.contains(&scope));
    let is_plain = every_default && arguments.scopes.is_empty() && !arguments.no_reductions;
    if arguments.record {
        ensure_recordable(arguments, console.root).map_err(|error| format!("--record: {error}"))?;
    }

    let is_ordered = arguments.first && catalogue.is_recorded();
    let weights = if is_ordered { relevance::weights(console.root) } else { Default::default() };
    let task = |scope: &&ScopeInfo| Task {
        name: scope.name.clone(),
        options: options(arguments, scope),
        small: scope.default,
        weight: weights.get(&scope.name).copied().unwrap_or(relevance::UNRELATED),
    };
    let mut tasks: Vec<Task> = chosen.iter().map(task).collect();
    if is_ordered {
        // Small scopes come before large ones, which then get the time that the small ones leave.
        let sizes = record::transitions(console.root);
        tasks.sort_by_key(|task| (Reverse(task.weight), sizes.get(&task.name).copied()));
    }
    let total = arguments.total_seconds.map(Duration::from_secs);
    let until = if arguments.first { Until::FirstViolation(total) } else { Until::AllEnded };
    let began = engine::now();
    let (reports, mut violations) = run_all(catalogue, &tasks, until, console)?;
    let harm_seconds = arguments.harm_seconds.or(arguments.total_seconds).unwrap_or(HARM_SECONDS);
    let mut harm = None;
    if arguments.property.is_none() && harm_seconds > 0 {
        let plan = harm::Plan {
            reports: &reports,
            is_of_all: arguments.scopes.is_empty(),
            options: tasks[0].options.clone(),
            time: Duration::from_secs(harm_seconds),
        };
        harm = harm::search(catalogue, &plan, &mut violations, console)?;
    }
    // Without reductions, the steps of a counterexample have other numbers than in the Explorer.
    if !arguments.no_reductions {
        paths::save(catalogue, &mut violations, arguments.header.as_deref(), console.directory)?;
    }
    let seconds = began.elapsed().as_secs_f64();
    let skipped = tasks.len() - reports.len();

    // Coverage and the record can only be evaluated after all default scopes have run in full.
    let is_whole = skipped == 0 && total.is_none();
    let marks = (every_default && is_whole).then(|| coverage(catalogue.marks()));
    let mut exit_status = match conclude(&reports, skipped, marks.as_ref()) {
        Conclusion::Passed => 0,
        Conclusion::Incomplete => 2,
        _ => 1,
    };
    let mut record = None;
    if is_whole && (is_plain || arguments.verify || arguments.record) {
        let is_default = |report: &ScopeReport| scopes.iter().any(|scope| scope.default && scope.name == report.name);
        let (default, larger) = reports.iter().cloned().partition(is_default);
        let all_larger = scopes.iter().filter(|scope| !scope.default).map(|scope| scope.name.clone()).collect();
        let RecordComparison { text, fails } =
            compare(arguments, console.root, exit_status, default, larger, all_larger);
        if fails && exit_status == 0 {
            exit_status = 1;
        }
        record = Some(text);
    }
    let totals = Totals::of(&reports, seconds);
    let counterexamples = violations.iter().map(Violation::summary).collect();
    let report = RunReport { scopes: reports, totals, marks, counterexamples, harm, record, exit_status };
    if prints_json {
        let written = console.out.write_all(files::json(&report)?.as_bytes()).and_then(|()| console.out.flush());
        return written.map(|()| exit_status).map_err(|error| format!("cannot write to the standard output: {error}"));
    }
    if !violations.is_empty() {
        let text = match report.harm {
            Some(Harm::Found(_)) => violations::text_beginning_with(&violations, 0),
            _ => violations::text(&violations),
        };
        console.say(&format!("{}\n", text.trim_end()));
    }
    if arguments.table {
        console.say(&format!("{}\n", table::table(&report, console.out_is_terminal).trim_end()));
    }
    if total.is_some() && exit_status != 1 {
        console.say(&describe_search_coverage(&tasks, &report.scopes));
    } else {
        let context = context(catalogue, arguments, &scopes, &chosen, &report);
        console.say(&summary(&report, &Context { coloured: console.out_is_terminal, ..context }));
    }
    if let Some(file) = &arguments.json {
        files::write(file, &files::json(&report)?)?;
    }
    Ok(exit_status)
}

/// Collects what the summary needs besides the `report`. `chosen` are the `scopes` that were
/// requested.
fn context<'a>(
    catalogue: &dyn Catalogue,
    arguments: &'a CheckArguments,
    scopes: &[ScopeInfo],
    chosen: &[&ScopeInfo],
    report: &'a RunReport,
) -> Context<'a> {
    let left_out = |default| scopes.iter().filter(|scope| scope.default == default && !chosen.contains(scope)).count();
    let is_other_machine = arguments.is_other_machine || !catalogue.is_recorded();
    let names = report.scopes.iter().map(|scope| scope.name.as_str());
    let suggests_scope = report.exit_status == 0 && (is_other_machine || !arguments.scopes.is_empty());
    let too_large = report.scopes.iter().filter(|scope| !scope.exhausted && report.exit_status == 2);
    Context {
        property: arguments.property.as_deref(),
        default_left_out: left_out(true),
        larger_left_out: left_out(false),
        skipped: chosen.len() - report.scopes.len(),
        is_other_machine,
        explore: names.filter(|_| suggests_scope).find(|name| catalogue.begin(name).is_ok()),
        hints: too_large.map(|scope| (scope.name.as_str(), catalogue.hints(&scope.name))).collect(),
        has_total_time_limit: arguments.total_seconds.is_some(),
        shows_events: arguments.table,
        rules_are_proved: record::proved::rules_are_proved(),
        coloured: false,
    }
}

/// Returns the option that keeps the record at `root` current. That is `--verify` if the record
/// matches this checker's sources, so that different state counts are a failure. Otherwise it is
/// `--record`.
pub(super) fn record_renewal_option(root: &Path) -> &'static str {
    let status = built::digests().and_then(|built| record::status(root, &built.fingerprint));
    if status == Ok(Status::Matches) { "--verify" } else { "--record" }
}

/// Describes how many scopes were searched fully, partly or not at all, in a run that found no
/// violation.
fn describe_search_coverage(tasks: &[Task], reports: &[ScopeReport]) -> String {
    let whole = reports.iter().filter(|report| report.exhausted).count();
    if whole == tasks.len() {
        return format!("No property is violated. Scopes that were fully searched: all {whole}");
    }
    format!(
        "No violation was found in this time, but there may be one: not every state was searched.\n\
         Scopes that were fully searched: {whole} of {}; in part: {}; not at all: {}\n\
         `cargo run --bin check` searches all of them fully.",
        tasks.len(),
        reports.len() - whole,
        tasks.len() - reports.len()
    )
}

/// Fails before the long run if its result could not be recorded.
fn ensure_recordable(arguments: &CheckArguments, root: &Path) -> Result<(), String> {
    let built = built::digests_for(root, paxos_consensus::has_overflow_checks())?;
    if !arguments.scopes.is_empty() && record::status(root, &built.fingerprint) != Ok(Status::Matches) {
        let why = format!("{} is not the record of these sources", record::FILE);
        return Err(format!("{why}, so no scope can be added; run `check --record` first"));
    }
    files::ensure_writable(&root.join(record::FILE))
}

/// The result of comparing a run with the record.
struct RecordComparison {
    /// A description for the user.
    text: String,
    /// Whether the comparison makes the run fail.
    fails: bool,
}

/// Compares the run with the record. First writes or extends the record if `--record` was given and
/// the run passed.
fn compare(
    arguments: &CheckArguments,
    root: &Path,
    exit_status: u8,
    default: Vec<ScopeReport>,
    larger: Vec<ScopeReport>,
    all_larger: Vec<String>,
) -> RecordComparison {
    let is_whole = arguments.scopes.is_empty();
    let larger = (arguments.full || !is_whole).then_some(&larger[..]);
    let status = built::digests_for(root, paxos_consensus::has_overflow_checks()).and_then(|built| {
        if arguments.record && exit_status == 0 {
            if is_whole {
                record::write_with_names(root, built.clone(), &default, larger, Some(all_larger))?;
            } else {
                record::add(root, &built.fingerprint, &default, larger.unwrap_or_default(), all_larger)?;
            }
        }
        record::verify(root, &built.fingerprint, &default, larger, is_whole)
    });
    let fails = (arguments.record || arguments.verify) && status != Ok(Status::Matches);
    let is_kept = arguments.record && (exit_status != 0 || fails);
    let kept = if is_kept { "not written, since the run did not pass; the old one " } else { "" };
    let text = status.map_or_else(|error| error, |status| format!("{kept}{status}"));
    RecordComparison { text, fails }
}

fn options(arguments: &CheckArguments, scope: &ScopeInfo) -> RunOptions {
    let default = RunOptions::default();
    let (seconds, memory_mib) = if scope.default { (SECONDS, MEMORY_MIB) } else { (SECONDS_LARGE, MEMORY_MIB_LARGE) };
    RunOptions {
        threads: arguments.threads.unwrap_or(default.threads),
        seconds: arguments.seconds.or(Some(seconds)),
        memory_mib: arguments.memory_mib.or(Some(memory_mib)),
        shortening_seconds: arguments.shortening_seconds.unwrap_or(match arguments.total_seconds {
            Some(_) => SHORTENING_SECONDS_QUICK,
            None => default.shortening_seconds,
        }),
        property: arguments.property.clone(),
        reductions: !arguments.no_reductions,
        breadth_first: arguments.breadth_first,
        salt: arguments.salt.unwrap_or(default.salt),
    }
}

fn choose<'a>(scopes: &'a [ScopeInfo], arguments: &CheckArguments) -> Result<Vec<&'a ScopeInfo>, String> {
    let named: Vec<&ScopeInfo> = arguments.scopes.iter().map(|name| find(scopes, name)).collect::<Result<_, _>>()?;
    Ok(scopes
        .iter()
        .filter(|scope| match named.is_empty() {
            false => named.contains(scope),
            true => arguments.full || arguments.list || scope.default,
        })
        .collect())
}

/// Returns the scope called `name`. The error suggests scopes and subcommands with similar names.
pub(crate) fn find<'a>(scopes: &'a [ScopeInfo], name: &str) -> Result<&'a ScopeInfo, String> {
    scopes.iter().find(|scope| scope.name == name).ok_or_else(|| {
        if SUBCOMMANDS.contains(&name) {
            return format!("`{name}` is a subcommand: give it first, without scopes or options before it");
        }
        let known: Vec<&str> = scopes.iter().map(|scope| scope.name.as_str()).chain(SUBCOMMANDS).collect();
        unknown_name_error("scope", name, &known, "`check --list`")
    })
}

fn list_as_json(catalogue: &dyn Catalogue, scopes: &[&ScopeInfo]) -> String {
    let of_store = if catalogue.is_recorded() { crate::rules::store::scope_names() } else { Vec::new() };
    let entry = |ScopeInfo { name, description, default, .. }: &ScopeInfo| {
        let bounds = catalogue.bounds(name);
        let store = of_store.contains(&name.as_str());
        serde_json::json!({
            "name": name, "description": description, "default": default, "bounds": bounds, "store": store,
        })
    };
    format!("{:#}", scopes.iter().copied().map(entry).collect::<serde_json::Value>())
}

fn list(catalogue: &dyn Catalogue, scopes: &[&ScopeInfo]) -> String {
    let width = scopes.iter().map(|scope| scope.name.chars().count()).max().unwrap_or(0);
    let line = |scope: &&ScopeInfo| {
        let run = if scope.default { "default" } else { "--full " };
        let bounds = catalogue.bounds(&scope.name);
        let bounds = if bounds.is_empty() { bounds } else { format!("\n    {bounds}") };
        format!("{:<width$}  {run}  {}{bounds}", scope.name, scope.description)
    };
    scopes.iter().map(line).collect::<Vec<_>>().join("\n")
}
