//! Gives a test a network of its own, in which nodes can listen beyond loopback.

use crate::text;
use std::process::Command;

const INSIDE_VARIABLE: &str = "TEST_HAS_OWN_NETWORK";

/// Whether the calling test runs in a network namespace of its own. If it does not, this function
/// runs that test again in one, and panics if it fails there. The caller must then return.
pub fn has_own_network() -> bool {
    if std::env::var_os(INSIDE_VARIABLE).is_some() {
        return true;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-ec", r#"ip link set lo up; exec "$@""#, "-"]);
        command
    };
    if !unshare().arg("true").output().is_ok_and(|output| output.status.success()) {
        eprintln!("SKIPPED: this test needs `ip`, and root or user namespaces");
        return false;
    }
    let thread = std::thread::current();
    let mut test = unshare();
    test.arg(std::env::current_exe().expect("the test has a path")).env(INSIDE_VARIABLE, "1");
    let output = test.args(["--exact", thread.name().expect("a test names its thread")]).output().expect("it runs");
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.success() && printed.contains(" 1 passed"), "{printed}");
    false
}
