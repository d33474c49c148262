//! End-to-end tests of real nodes, as clients and operators see them. The binaries run as child
//! processes, and the tests talk to them over sockets.
//!
//! All modules form one test binary, because linking another one takes longer than compiling a
//! module. Tests run in parallel, so each has its own nodes, ports and directories. To run only one
//! module: `cargo test --test node http::`.

#![allow(clippy::disallowed_types, reason = "tests play clients and peers over real sockets")]

mod access;
mod advice;
mod backup;
mod binaries;
mod clients;
mod cluster;
mod disks;
mod etcd;
mod hostile;
mod http;
mod identity;
mod kv;
mod levels;
mod monitoring;
