//! Tests that send hostile input to a node's ports. The node must count such input and log it at a
//! limited rate. It must also keep its memory bounded, never panic, and go on serving other
//! clients. The tests run real nodes as child processes, and check only what an operator can see.
//!
//! Random input comes from a seed, which each test prints. The environment variable `TEST_SEED`
//! sets another one.

#![allow(clippy::disallowed_methods, reason = "real nodes take real time")]

mod attacked;
mod flood;
mod impostors;
mod member;
mod mutation;
mod rubbish;
mod slow;
/// Returns the seed of all random input, and prints it. The test runner shows it on a failure.
fn seed() -> u64 {
    let seed = std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("TEST_SEED={seed}");
    seed
}
