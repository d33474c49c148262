//! Tests that the counterexample in the README matches what `check` prints.

use std::process::Command;

#[test]
fn the_readme_quotes_a_counterexample_line_by_line() {
    let readme = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md")).unwrap();
    let block = readme.split_once("```console\n$ cargo run --bin check -- ").unwrap().1;
    let (arguments, quoted) = block.split_once("```").unwrap().0.split_once('\n').unwrap();
    let directory = tempfile::tempdir().unwrap();
    // One thread always finds the same of several shortest paths.
    let output = Command::new(env!("CARGO_BIN_EXE_check"))
        .args(arguments.split(' ').chain(["--threads", "1"]))
        .current_dir(directory.path())
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(printed.lines().count() <= 40, "{printed}");
    let mut rest = printed.as_str();
    for part in quoted.split("...\n") {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("{part}is not in\n{printed}")).1;
    }
    assert_eq!((rest, output.status.code()), ("", Some(1)));
}
