//! Tests that `check replay` accepts the traces that nodes of the first release wrote.

use std::path::Path;
use std::process::Command;

#[test]
fn traces_of_the_first_release_are_replayed() {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/released/06fb914.tar.xz");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let unpacked = Command::new("python3").args(["-m", "tarfile", "-e"]).arg(archive).arg(directory.path()).status();
    assert!(unpacked.expect("python3 is installed").success());
    let replayed = Command::new(env!("CARGO_BIN_EXE_check"))
        .current_dir(&directory)
        .args(["replay", "traces"])
        .output()
        .expect("the program can be started");
    let printed = String::from_utf8_lossy(&replayed.stdout);
    assert!(replayed.status.success() && printed.contains("3 nodes, 3 incarnations"), "{printed}");
}
