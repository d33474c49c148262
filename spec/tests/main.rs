//! The tests of the check from outside, as one program.

mod agreement;
mod clauses;
mod explorer;
mod ledger;
mod levels;
mod members;
mod released;
