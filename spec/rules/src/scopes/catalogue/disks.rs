//! Scopes in which a node restarts with a new, empty disk. The node is a learner, so it loses no
//! votes. But it forgets that it had opened a session and requested reads, and an answer to such a
//! read may still arrive after the restart.

use super::{CORE, base, command, elect, item, read};
use crate::properties::participants::Client;
use crate::properties::progress::Links;
use crate::scopes::prefix::Play;
use crate::scopes::witness::Witness;
use crate::scopes::{Scope, Timers};

/// The scopes of this file.
pub(super) fn scopes() -> Vec<Scope> {
    let replaced = |name, description, [first, second]: [u64; 2]| Scope {
        replicas: 2,
        learners: vec![1],
        elections: vec![0, 0],
        restarts: Some(0),
        restarting: vec![],
        slots: 6,
        rounds: 3,
        timers: Timers { resend: true, ..CORE },
        prefix: vec![
            Play::ReplaceDisk(1, first),
            elect(),
            // The leader's answer to this read is still under way when the disk is lost.
            Play::AdmitUnheard(3, vec![1]),
            Play::Admit(2),
            Play::ReplaceDisk(1, second),
        ],
        clients: vec![
            Client::Script(vec![command(1, "a", &[1])]),
            Client::Script(vec![item(read("k"), &[1])]),
            Client::Script(vec![command(2, "b", &[1]), item(read("k"), &[1])]),
        ],
        progress: vec![Links::among(&[0, 1])],
        witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
        ..base(name, description)
    };
    vec![
        replaced("disk-replaced", "A node with a new disk serves clients, as it did with the old one.", [0, 1 << 4]),
        replaced(
            "disk-replaced-by-a-lower-number",
            "A node has a new disk, and the old one had counted more incarnations.",
            [1 << 4, 0],
        ),
    ]
}
