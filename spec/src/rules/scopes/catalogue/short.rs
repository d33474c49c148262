//! Smaller versions of scopes that take too long for the default run. Each replaces its original in
//! the default run, and refutes the same mutants. `--full` visits both.

use crate::rules::properties::participants::Client;
use crate::rules::properties::progress::Links;
use crate::rules::scopes::Scope;
use crate::rules::scopes::prefix::SetupStep;

/// The name of a smaller version (the original's name plus `-short`), and the function that shrinks
/// the original.
type Short = (&'static str, fn(&mut Scope));

const SHORT: &[Short] = &[
    ("beyond-horizon-short", |scope| scope.progress = vec![Links::among(&[0, 2])]),
    ("decided-mark-short", |scope| scope.restarts = Some(1)),
    ("half-promised-short", |scope| scope.progress = vec![Links::among(&[0, 1])]),
    ("leader-behind-short", |scope| scope.progress = vec![Links::among(&[0, 1]), Links::among(&[0, 2])]),
    ("leader-behind-truncated-short", |scope| scope.progress = vec![Links::among(&[0, 1])]),
    // The first client begins with its session, and the second one only writes.
    ("limits-short", |scope| {
        scope.prefix.push(SetupStep::Admit(1));
        if let Client::Script(items) = &mut scope.clients[1] {
            items.truncate(1);
        }
    }),
    ("members-side-by-side-short", |scope| scope.slots = 7),
    ("numbers-short", |scope| scope.slots = 5),
    ("one-slot-two-ballots-short", |scope| scope.restarts = Some(0)),
    ("reads-full-short", |scope| scope.rounds = 2),
    // The snapshot has fewer chunks.
    ("snapshot-asked-again-short", |scope| scope.options.bytes_max = 220),
    ("two-leaders-of-five-short", |scope| scope.progress = scope.progress.iter().step_by(4).cloned().collect()),
];

/// The scopes, each followed by its smaller version if it has one.
pub(super) fn with_short_versions(originals: Vec<Scope>) -> Vec<Scope> {
    let mut all = Vec::new();
    for mut original in originals {
        let short = SHORT.iter().find(|(name, _)| name.strip_suffix("-short") == Some(original.name));
        let short = short.map(|(name, shorten)| {
            let mut short = Scope { name, ..original.clone() };
            shorten(&mut short);
            short
        });
        original.default &= short.is_none();
        all.push(original);
        all.extend(short);
    }
    all
}
