//! Tests of the library's simulated cluster, and fixed seeds of the simulator.
//!
//! This is a program of its own, because the simulator replaces functions of the C library.

mod library;
mod scenarios;
#[cfg(target_os = "linux")]
mod seeds;
