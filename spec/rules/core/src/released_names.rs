//! Keeps the public names of the first release available for items that have been renamed.
//!
//! A program that uses the old names still compiles. An old name and its new name refer to the same
//! item, so a program may mix them.

/// Modules and types of [`crate::properties`].
pub(crate) mod properties {
    /// Now [`crate::properties::participants`].
    #[deprecated(note = "now `participants`")]
    pub mod party {
        pub use crate::properties::participants::*;
        pub use crate::properties::participants::{Participant as Party, ParticipantState as PartyState};
    }
}

/// Functions of [`crate::display`].
pub(crate) mod display {
    use crate::display::{done_of, outcome_of};
    use paxos_model::kv::{Answer, Kv, Reply};
    use paxos_model::replica::message::{Done, Outcome};

    /// Formats the result of an executed operation of the key-value store.
    pub fn done(done: &Done<Reply>) -> String {
        done_of::<Kv>(done)
    }

    /// Formats the outcome of a request to the key-value store: `applied k=v v1`, `refused:
    /// deadline`.
    pub fn outcome(outcome: &Outcome<Reply, Answer>) -> String {
        outcome_of::<Kv>(outcome)
    }
}

/// Types of [`crate::properties::audit`].
pub(crate) mod audit {
    pub use crate::properties::audit::AuditKey as Place;
}

/// Types of [`crate::properties::step`].
pub(crate) mod step {
    pub use crate::properties::seen::Extent as Looks;
}

/// Items of [`crate::properties::invariant`].
pub(crate) mod invariant {
    pub use crate::properties::invariant::ClauseFacts as Told;
    use crate::properties::{invariant::Facts, record::Record};
    use paxos_model::replica::configuration::Configuration;

    impl Facts {
        /// [`Facts::of_record_with_voters`] for a cluster whose members never change.
        pub fn of_record(configuration: &Configuration, record: &Record) -> Vec<Told> {
            Facts::of_record_with_voters(configuration, &[], record)
        }
    }
}

/// Functions of [`crate::properties::bounds`].
pub(crate) mod bounds {
    use crate::properties::{bounds::proposed_beyond_window, record::Record};
    use paxos_model::replica::{Options, ballot::Slot};

    /// [`proposed_beyond_window`] with the window of `options`.
    pub fn beyond_window(
        options: &Options,
        record: &Record,
        proposed: impl IntoIterator<Item = Slot>,
    ) -> Option<String> {
        proposed_beyond_window(options.window, record, proposed)
    }
}

/// Types of [`crate::refinement::explore`].
pub(crate) mod explore {
    use crate::refinement::explore::{Found, Instance, Specification};
    use crate::refinement::protocol::{Domain, Protocol};
    use stateright::actor::Id;

    /// An [`Instance`] whose members never change.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Bounds {
        /// The number of acceptors, which decide by majority.
        pub nodes: usize,
        /// The number of ballots.
        pub ballots: u64,
        /// The number of slots.
        pub slots: u64,
        /// The number of values.
        pub values: u8,
        /// Whether values are decided and stored. Otherwise only phases 1 and 2 take place.
        pub decides: bool,
    }

    impl Bounds {
        fn instance(&self) -> Instance {
            let Bounds { nodes, ballots, slots, values, decides } = *self;
            let first = (0..nodes).map(Id::from).collect();
            let specification = if decides { Specification::All } else { Specification::Votes };
            // With this window, the members of every slot are known from the start.
            Instance { nodes, first, members: Vec::new(), window: slots, ballots, slots, plain: values, specification }
        }

        /// See [`Instance::domain`].
        pub fn domain(&self) -> Domain {
            self.instance().domain(&Protocol::default())
        }

        /// See [`Instance::within`].
        #[allow(clippy::disallowed_types, reason = "the order of a set of states does not matter")]
        pub fn within(&self, steps: usize) -> std::collections::HashSet<Protocol<u8>> {
            self.instance().within(steps)
        }

        /// See [`Instance::exhaust`].
        pub fn exhaust(&self) -> Found {
            self.instance().exhaust()
        }
    }
}

/// Constants of [`crate::scopes::witness`].
pub(crate) mod witness {
    /// The rule of each [`Witness`](crate::scopes::witness::Witness), in order.
    pub const WITNESS_RULES: [crate::scopes::witness::WitnessRule<crate::scopes::referee::Referee>; 17] =
        crate::scopes::witness::rules();
}

/// Modules of [`crate::scopes`].
pub(crate) mod scopes {
    /// Now [`crate::scopes::display`].
    #[deprecated(note = "now `display`")]
    pub mod words {
        pub use crate::scopes::display::*;
    }
}
