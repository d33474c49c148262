//! Tests how `kv` reads and writes values and backups through files, pipes and the standard
//! streams.

use paxos_harness::background::until_idle;
use paxos_harness::{Cluster, kv, program, text, until};
use serde_json::json;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Runs `kv` at a node and gives it `input`.
pub(super) fn kv_with_input(store: &str, arguments: &[&str], input: &[u8]) -> Output {
    let mut command = Command::new(program("kv"));
    command.arg(format!("--endpoint=http://{store}")).args(arguments);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("kv runs");
    child.stdin.take().expect("the input is piped").write_all(input).expect("kv reads its input");
    child.wait_with_output().expect("kv ends")
}

/// Runs a shell command, in which `$kv` is `kv` with an endpoint. Returns its output.
fn shell(store: &str, directory: &Path, command: &str) -> String {
    let output = Command::new("sh")
        .args(["-c", &command.replace("$kv", &format!("{} --endpoint=http://{store}", program("kv").display()))])
        .current_dir(directory)
        .output()
        .expect("there is a shell");
    assert!(output.status.success(), "{command}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[test]
fn a_value_comes_back_byte_for_byte() {
    let cluster = Cluster::started(1, &[]);
    let store = &cluster.http_addresses[0];
    let file = cluster.directory.path().join("value");
    let name = file.to_str().expect("text");
    for value in ["no line break", "two\r\nlines\n", "\u{1b}[2J\u{0}é\u{feff}", "-1"] {
        fs::write(&file, value).expect("the file can be written");
        assert_eq!(kv(&cluster.http_addresses, &["put", "k", "--file", name]).0, 0);
        assert_eq!(kv(&cluster.http_addresses, &["get", "--raw", "k"]), (0, value.into(), String::new()));
        assert!(kv_with_input(store, &["put", "l", "--file", "-"], value.as_bytes()).status.success());
        assert_eq!(kv(&cluster.http_addresses, &["get", "--raw", "l"]), (0, value.into(), String::new()));
    }
    assert_eq!(kv(&cluster.http_addresses, &["get", "--raw", "absent"]), (0, String::new(), String::new()));
    assert_eq!(kv(&cluster.http_addresses, &["put", "n", "-1"]).0, 0);
    assert_eq!(kv(&cluster.http_addresses, &["put", "n", "-"]).0, 0, "a value like any other");
    assert_eq!(kv(&cluster.http_addresses, &["get", "--raw", "n"]).1, "-");
    // The input of a command that failed must not delete the key.
    let refused = kv_with_input(store, &["put", "n", "--file", "-"], b"");
    assert!(refused.status.code() == Some(2) && text(&refused.stderr).contains("kv delete"), "{refused:?}");
    let refused = kv_with_input(store, &["put", "n", "--file", "-"], b"\xff\xfea\0");
    assert!(refused.status.code() == Some(2) && text(&refused.stderr).contains("UTF-16"), "{refused:?}");
    assert_eq!(kv(&cluster.http_addresses, &["put", "n", "v", "--file", name]).0, 2);
    assert_eq!(kv(&cluster.http_addresses, &["put", "n", "--file", "/nowhere/to/be/found"]).0, 1);
    assert_eq!(kv(&cluster.http_addresses, &["get", "--raw", "n"]).1, "-");
}

#[test]
fn a_backup_is_private_and_goes_through_pipes() {
    let cluster = Cluster::started(1, &[]);
    let store = &cluster.http_addresses[0];
    let directory = cluster.directory.path();
    until_idle(store);
    until("a write", || cluster.put(0, "k", "v", Some(7)).filter(|answer| matches!(answer.status, 200 | 409)));
    shell(store, directory, "umask 000; $kv backup file");
    let whole = fs::read_to_string(directory.join("file")).expect("a backup");
    let mode = |name: &str| fs::symlink_metadata(directory.join(name)).expect("a file").permissions().mode() & 0o777;
    assert_eq!(mode("file"), 0o600);
    // The last line has a checksum of those before it, of which the first names the slot.
    for command in [
        "$kv backup - 2>/dev/null",
        "$kv backup /dev/stdout 2>/dev/null",
        "$kv backup - 2>/dev/null | cat",
        "mkfifo pipe; cat pipe & $kv backup pipe >/dev/null; wait; test -p pipe",
        "$kv backup /dev/fd/3 3>open >/dev/null; cat open",
    ] {
        assert_eq!(shell(store, directory, command), whole, "{command}");
    }
    // A link keeps leading to the file that is replaced.
    shell(store, directory, "echo old > target; ln -s target link; $kv backup --force link; test -L link");
    assert_eq!((fs::read_to_string(directory.join("target")).expect("a backup"), mode("target")), (whole, 0o600));
    let full = kv(&cluster.http_addresses, &["backup", "/dev/full"]);
    assert!(full.0 == 1 && full.2.contains("not a complete backup"), "{full:?}");
}

#[test]
fn a_backup_that_an_editor_saved_is_restored() {
    let cluster = Cluster::started(1, &[]);
    until("a write", || {
        cluster.put(0, "k", "tür\r\n", Some(7)).filter(|response| matches!(response.status, 200 | 409))
    });
    let backup = shell(&cluster.http_addresses[0], cluster.directory.path(), "$kv backup -");
    let windows = format!("\u{feff}{}", backup.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (saved, arguments) in [(windows.into_bytes(), &["restore", "-"][..]), (utf16, &["restore", "--resume", "-"])] {
        let to = Cluster::started(1, &[]);
        until("a leader", || to.get(0, "k").filter(|answer| answer.status == 200));
        let restored = kv_with_input(&to.http_addresses[0], arguments, &saved);
        assert!(restored.status.success(), "{}", text(&restored.stderr));
        assert_eq!(to.get(0, "k").expect("an answer").body, json!({"key": "k", "val": "tür\r\n", "ver": 7}));
    }
}
