//! Tests how the Python client handles a session that ends while a write is in progress.

use super::{python, stdout_of_success};

/// Tests the Python client against a fake node. When the script's variable `lost` is set, the node
/// answers the next write with `session_lost`. The value of `lost` says whether that write was
/// applied (`done`), dropped (`not done`), or beaten by another write with the same version
/// (`overtaken`). The client must apply each increment once, or report an unknown outcome.
const SCRIPT: &str = include_str!("python/sessions.py");

#[test]
fn a_write_whose_session_is_lost_is_done_once_or_unknown() {
    let output = python().args(["-c", SCRIPT]).output().expect("there is python3");
    assert_eq!(stdout_of_success(&output), "done\n");
}
