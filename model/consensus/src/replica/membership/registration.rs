//! A member's registration in the log: its addresses, its disk ID, and, for a learner, whether the
//! leader makes it a voter once it has caught up.
//!
//! No rule of the protocol depends on registrations. They are replicated so that the runtime sees
//! the same ones on all nodes.

use super::settings::Settings;
use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::sync::Arc;

/// The length limit for each string in a registration, in bytes. It is enough for an address: a
/// host name of at most 253 bytes, and a port.
pub const TEXT_MAX: usize = 260;

/// A member's addresses, disk ID and promotion rule, as recorded in the replicated log.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Registration {
    /// The address at which other nodes reach the member: `host:port`.
    pub rpc: Arc<str>,
    /// The address at which clients reach the member: `host:port`.
    pub http: Arc<str>,
    /// The member's disk ID, in hexadecimal. Empty until the member has reported it.
    pub store: Arc<str>,
    /// Whether and how a learner is promoted.
    pub promotion: Promotion,
}

/// The leader's action once a learner has caught up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Promotion {
    /// The member stays a learner.
    #[default]
    Never,
    /// Once it has caught up, the learner is added to the voters, without replacing a member.
    Votes,
    /// The learner becomes a voter in place of this member, which is removed.
    Replaces(Id),
}

impl Registration {
    /// Whether each string is at most [`TEXT_MAX`] bytes long.
    pub fn is_short(&self) -> bool {
        [&self.rpc, &self.http, &self.store].iter().all(|text| text.len() <= TEXT_MAX)
    }

    /// An upper bound on the encoded size, in bytes.
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        32 + self.rpc.len() + self.http.len() + self.store.len()
    }
}

impl Settings {
    /// The registration of `node`, if it has one.
    pub fn registration(&self, node: Id) -> Option<&Registration> {
        self.registered.iter().find(|(member, _)| *member == node).map(|(_, registration)| registration)
    }

    /// Returns the settings that result when the entry in `slot` stores `registration` for `node`.
    /// Returns `None` if the entry is refused: it is based on outdated settings, the node is not a
    /// member, or a string in the registration is too long.
    pub(crate) fn with_registration(
        &self,
        slot: Slot,
        based_on: Slot,
        node: Id,
        registration: &Registration,
    ) -> Option<Settings> {
        let is_member = self.latest().members.contains_key(&node);
        let is_allowed = based_on == self.since && is_member && registration.is_short();
        is_allowed.then(|| {
            let mut next = Settings { since: slot + 1, ..self.clone() };
            next.registered.retain(|(other, _)| *other != node);
            next.registered.push((node, registration.clone()));
            next.registered.sort_by_key(|(node, _)| *node);
            next
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Options;
    use crate::replica::configuration::{Configuration, Role};

    #[test]
    fn a_member_has_one_registration_for_as_long_as_it_is_a_member() {
        let settings = Settings::of_file(&Configuration::of_voters(2), &Options::default());
        let at = |rpc: &str| Registration { rpc: rpc.into(), ..Registration::default() };
        let [first, second, stranger] = [0, 1, 2].map(Id::from);
        let both = settings.with_registration(3, 0, second, &at("b:1")).expect("node 1 is a member");
        let both = both.with_registration(4, 4, first, &at("a:1")).expect("node 0 is a member");
        let both = both.with_registration(5, 5, second, &at("b:2")).expect("node 1 may register a new address");
        assert_eq!(both.registered, [(first, at("a:1")), (second, at("b:2"))]);
        assert_eq!(both.registration(second), Some(&at("b:2")));
        for (based_on, node, rpc) in [(5, second, "c:1"), (6, stranger, "c:1"), (6, second, &"c".repeat(261))] {
            assert_eq!(both.with_registration(6, based_on, node, &at(rpc)), None, "{node:?} {rpc}");
        }
        let alone = both.with_members(6, 6, &[(first, Role::Voter)]).expect("node 1 is removed");
        assert_eq!(alone.registered.len(), 2, "node 1 stays registered until its removal takes effect");
        let later = alone.complete_at();
        let alone = alone.with_members(later, 7, &[(first, Role::Voter)]).expect("the change is complete");
        assert_eq!(alone.registered, [(first, at("a:1"))]);
    }
}
