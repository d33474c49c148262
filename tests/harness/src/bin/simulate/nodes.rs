//! Runs one seed of the simulator of whole nodes.

use super::Outcome;
use paxos_harness::simulator::Launcher;
use paxos_harness::simulator::rules::KnownFault;

paxos_harness::replace_c_library!();

/// Prints the run's history if it fails, or if `is_verbose`.
pub(crate) fn run(seed: u64, is_verbose: bool) -> Outcome {
    let report = Launcher { arguments: &[], is_verbose }.run(seed);
    let broken_rules = Vec::from_iter(report.failures().map(|violation| violation.rule.clone()));
    if is_verbose {
        println!("{report}\n\ndigest {:016x}", report.digest);
    } else if !broken_rules.is_empty() {
        println!("{report}\n");
    }
    let is_shown = |fault| report.violations.iter().any(|violation| violation.expected_as == Some(fault));
    let known_faults = KnownFault::ALL.map(|fault| (fault.name(), is_shown(fault))).into();
    Outcome { simulated: report.simulated, cpu: report.cpu, counts: report.counts, broken_rules, known_faults }
}
