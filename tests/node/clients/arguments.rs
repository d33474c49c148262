//! Tests that no binary mistakes an argument such as the value `-hunter2` for the option `-h`.

use paxos_harness::{Cluster, kv, program, text};
use std::process::Command;

/// Asserts the exit status of each of the command lines in `lines`, which commas separate.
fn assert_exit_status(status: i32, lines: &str) {
    for line in lines.split(',') {
        let mut words = line.split_whitespace();
        let mut command = Command::new(program(words.next().expect("a binary")));
        let output = command.args(words).output().expect("the binary runs");
        assert_eq!(output.status.code(), Some(status), "{line}: {}", text(&output.stderr));
        assert_eq!(output.stdout.is_empty(), status != 0, "{line}");
    }
}

#[test]
fn an_argument_that_may_be_data_does_not_print_the_help() {
    assert_exit_status(
        2,
        "kv put k -hunter2, kv put k -h, kv put k --help, kv put put -h, kv put k -h db -p 1, kv put -h v, kv put -h -h,
         kv put -hunter2, kv put k psql -h db, kv get -home, kv get --raw -h, kv delete -home, kv delete -h --ver 3,
         kv watch -home, kv keys --prefix -home, kv keys --after -h, kv backup -hourly, kv restore -hourly,
         kv user set -h admin, kv user remove -hans, kv member add -host:1, kv get k --token-file -h,
         logcat -home, logcat -Var, logcat data -h, node -home.json 0, node -V 0, node token c.json 0 --user -hans",
    );
}

#[test]
fn a_help_or_version_option_succeeds() {
    assert_exit_status(
        0,
        "kv -h, kv --help, kv -V, kv --help put, kv help put, kv put -h, kv get --help, kv put k v --help,
         kv --timeout-ms 5 user remove --help, kv member remove 1 -h, kv keys --prefix a -h, logcat -h, logcat -V,
         node -h, node --require-checked --version, node c.json 0 --help, node certs --help, node join --help",
    );
}

#[test]
fn data_after_two_dashes_is_stored() {
    let cluster = Cluster::started(1, &[]);
    for word in ["-hunter2", "--help", "--file=x"] {
        assert_eq!(kv(&cluster.http_addresses, &["put", "--", word, word]).0, 0);
        assert_eq!(kv(&cluster.http_addresses, &["get", "--raw", "--", word]).1, word);
    }
}
