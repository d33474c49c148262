//! Scripted tests on a cluster of a few replicas. Each test checks one behaviour, which its name
//! states.
//!
//! The script decides which messages are delivered, repeated or lost, and when a timer fires.

mod bootstrap;
mod cluster;
mod helpers;
mod leading;
mod members;
mod network;
mod reads;
mod recovery;
mod requests;
mod sessions;
mod snapshots;
mod transfers;
mod votes;
