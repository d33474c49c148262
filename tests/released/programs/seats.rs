// From `docs/learn/own-machine.md`.
//! Checks the seats of a theatre, replicated.

use paxos_embed::StateMachine;
use paxos_spec::Checkable;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// Who has booked each seat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Seats(BTreeMap<u8, String>);

impl StateMachine for Seats {
    type Command = (u8, String); // Book this seat for this guest.
    type Reply = bool; // Was it free?
    type Query = u8; // Who has this seat?
    type Answer = Option<String>;
    type Place = u8; // A snapshot has one item for each booked seat.
    type Item = String;

    fn apply(&mut self, (seat, guest): &(u8, String)) -> bool {
        let is_free = !self.0.contains_key(seat);
        if is_free {
            self.0.insert(*seat, guest.clone());
        }
        is_free
    }

    fn query(&self, seat: &u8) -> Option<String> {
        self.0.get(seat).cloned()
    }

    fn items(&self, after: Option<&u8>) -> impl Iterator<Item = (u8, String)> {
        let first = after.map_or(Unbounded, |seat| Excluded(*seat));
        self.0.range((first, Unbounded)).map(|(seat, guest)| (*seat, guest.clone()))
    }

    fn put(&mut self, seat: u8, guest: String) {
        self.0.insert(seat, guest);
    }
}

impl Checkable for Seats {
    fn commands() -> Vec<(u8, String)> {
        vec![(1, "guest A".into()), (1, "guest B".into()), (2, "guest B".into())]
    }

    fn queries() -> Vec<u8> {
        vec![1]
    }

    fn postcondition(&self, before: &Seats, _: &(u8, String), _: &bool) -> Result<(), String> {
        let lost = before.0.iter().find(|(seat, guest)| self.0.get(seat) != Some(guest));
        lost.map_or(Ok(()), |(seat, guest)| Err(format!("{guest} has lost seat {seat}")))
    }
}

fn main() -> std::process::ExitCode {
    paxos_spec::check::<Seats>()
}
