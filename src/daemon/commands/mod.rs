//! The subcommands of `node` that work on files and then exit.

pub mod certs;
pub mod init;
pub mod recover;
pub mod recovered_members;
pub mod replace;
mod stopped_node;
pub mod token;
