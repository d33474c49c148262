//! Tests of the configuration file.

use super::*;

const GO_PROGRAM_CONFIG: &str = r#"[
  {"badger": "data/acceptor0", "rpc": "localhost:3000", "store": "localhost:4000"},
  {"badger": "data/acceptor1", "rpc": "localhost:3001", "store": "localhost:4001"},
  {"badger": "data/acceptor2", "rpc": "localhost:3002", "store": "localhost:4002"}
]"#;

fn config_json(nodes: &str, fields: &str) -> String {
    format!(r#"{{"nodes": {nodes} {fields}}}"#)
}

fn parse_error(text: &str) -> String {
    Options::parse(text).expect_err(text).to_string()
}

#[test]
fn the_file_of_the_original_go_program_is_accepted() {
    let config = Options::parse(GO_PROGRAM_CONFIG).unwrap();
    assert_eq!(config.nodes[2].data, Path::new("data/acceptor2"));
    assert_eq!(config.replica_options().election, replica::Options::default().election);
    assert_eq!(Options::parse(&config_json(GO_PROGRAM_CONFIG, "")).unwrap(), config);
}

#[test]
fn a_duration_may_have_units() {
    let with = |[election, resend, request, session, raise]: [&str; 5]| {
        let times = format!(
            r#", "election_timeout_ms": [{election}, 2000], "resend_ms": {resend}, "request_timeout_ms": {request},
            "session_timeout_ms": {session}, "raise_level_after_ms": {raise}"#
        );
        Options::parse(&config_json(GO_PROGRAM_CONFIG, &times)).unwrap()
    };
    let counts = with(["1000", "100", "90000", "5400000", "86400000"]);
    assert_eq!(with([r#""1s""#, r#""100ms""#, r#""1m30s""#, r#""1.5h""#, r#""1d""#]), counts);
    for (time, words) in [(r#""soon""#, "90s"), ("-1", "90s"), (r#""1us""#, "whole number"), (r#""99d""#, "too long")] {
        let why = parse_error(&config_json(GO_PROGRAM_CONFIG, &format!(r#", "request_timeout_ms": {time}"#)));
        assert!(why.starts_with("request_timeout_ms: ") && why.contains(words), "{why}");
    }
}

#[test]
fn the_option_for_an_older_feature_level_is_refused_by_its_name() {
    let text = config_json(GO_PROGRAM_CONFIG, r#", "initial_feature_level": 4"#);
    assert!(parse_error(&text).contains("unknown field `initial_feature_level`"));
}

#[test]
fn the_address_for_clients_may_be_called_http() {
    let renamed = GO_PROGRAM_CONFIG.replace("\"store\"", "\"http\"").replace("\"badger\"", "\"data\"");
    assert_eq!(Options::parse(&renamed).unwrap(), Options::parse(GO_PROGRAM_CONFIG).unwrap());
    let wrong = parse_error(&renamed.replace("localhost:4001", "localhost"));
    assert!(wrong.contains("nodes[1].http: \"localhost\" is not host:port"), "{wrong}");
    for (name, other, value) in [("http", "store", "localhost:4001"), ("data", "badger", "data/acceptor1")] {
        let given = format!("\"{name}\": \"{value}\"");
        let text = &renamed;
        let both = parse_error(&text.replace(&given, &format!("{given}, \"{other}\": \"elsewhere:1\"")));
        assert!(both.contains("nodes[1]") && both.contains("two names of the same option"), "{both}");
        assert!(both.contains(&format!("`{name}` and `{other}`")), "{both}");
        let none = parse_error(&text.replace(&format!("{given}, "), "").replace(&format!(", {given}"), ""));
        assert!(
            none.contains("nodes[1]")
                && none.contains(&format!("missing field `{name}`, which may also be written `{other}`")),
            "{none}"
        );
    }
}

#[test]
fn port_0_is_refused_where_peers_must_know_the_port() {
    for (from, to, field) in [
        ("localhost:3001", "localhost:0", "nodes[1].rpc: port 0"),
        (
            "\"rpc\": \"localhost:3001\"",
            "\"rpc\": \"localhost:3001\", \"listen\": {\"http\": \"0.0.0.0:0\"}",
            "nodes[1].listen.http: port 0",
        ),
    ] {
        let why = parse_error(&GO_PROGRAM_CONFIG.replace(from, to));
        assert!(why.contains(field), "{why}");
    }
    // Port 0 is allowed for the client address, which a node prints at startup. It is also allowed
    // for the peer address of a single node, which has no peers.
    assert!(Options::parse(&GO_PROGRAM_CONFIG.replace("localhost:4001", "localhost:0").replace("4002", "0")).is_ok());
    assert!(Options::parse(r#"[{"data": "d", "rpc": "localhost:0", "http": "localhost:0"}]"#).is_ok());
}

#[test]
fn a_config_object_sets_cluster_wide_options() {
    let fields = r#", "cluster": "c", "transport": "udp", "window": 3, "pipeline": 2, "snapshot_every": 5, "tail": 0"#;
    let config = Options::parse(&config_json(GO_PROGRAM_CONFIG, fields)).unwrap();
    assert_eq!((config.cluster.as_str(), config.transport, config.replica_options().window), ("c", Kind::Udp, 3));
    assert_eq!(
        (config.replica_options().pipeline, config.replica_options().snapshot_every, config.replica_options().tail),
        (2, 5, 0)
    );
    assert_eq!(config.replica_options().tail_bytes, replica::Options::default().tail_bytes);
    let config = Options::parse(&config_json(GO_PROGRAM_CONFIG, r#", "store_max_mib": 8"#)).unwrap();
    assert_eq!(config.replica_options().tail_bytes, 1 << 20);
}

#[test]
fn every_error_names_its_field() {
    for (fields, name) in [
        (r#", "windows": 1"#, "windows"),
        (r#", "window": 0"#, "window"),
        (r#", "window": 33"#, "window"),
        (r#", "pipeline": -1"#, "pipeline"),
        (r#", "window": "many""#, "window"),
        (r#", "batch_max": -1"#, "batch_max"),
        (r#", "request_timeout_ms": 1.5"#, "request_timeout_ms"),
        (r#", "election_timeout_ms": [5]"#, "election_timeout_ms"),
        (r#", "batch_max": 0"#, "batch_max"),
        (r#", "snapshot_every": 0"#, "snapshot_every"),
        (r#", "snapshot_every": 1048577"#, "snapshot_every"),
        (r#", "snapshot_every": 65537, "store_max_mib": 64"#, "snapshot_every: must be at most 65536"),
        (r#", "tail": -1"#, "tail"),
        (r#", "tail": 1048577"#, "tail"),
        (r#", "cluster": """#, "cluster"),
        (r#", "election_timeout_ms": [5, 5]"#, "election_timeout_ms"),
        (r#", "election_timeout_ms": [50, 90]"#, "election"),
        (r#", "resend_ms": 0"#, "resend_ms"),
        (r#", "request_timeout_ms": 0"#, "request_timeout_ms"),
        (r#", "request_timeout_ms": 600001"#, "between 1 and 600000"),
        (r#", "connections_max": 0"#, "connections_max"),
        (r#", "session_timeout_ms": -1"#, "session_timeout_ms"),
        (r#", "tombstones_max": null"#, "tombstones_max"),
        (r#", "store_max_mib": 0"#, "store_max_mib"),
        (r#", "store_max_mib": 4194305"#, "between 1 and 4194304"),
        (r#", "transport": "ip""#, "transport"),
    ] {
        let why = parse_error(&config_json(GO_PROGRAM_CONFIG, fields));
        assert!(why.contains(name), "{fields}: {why}");
    }
    let changed = |from: &str, to: &str| parse_error(&GO_PROGRAM_CONFIG.replace(from, to));
    assert!(changed("localhost:4001", "localhost:3000").contains("nodes[1].store"));
    assert!(changed("data/acceptor1", "data/acceptor0").contains("nodes[1].badger"));
    assert!(changed("localhost:3001", "localhost").contains("nodes[1].rpc"));
    assert!(changed("localhost:3001", ":3001").contains("nodes[1].rpc"));
    assert!(
        changed("localhost:4001", "http://localhost:4001")
            .contains("nodes[1].store: \"http://localhost:4001\" is a URL")
    );
    let missing = changed("\"rpc\": \"localhost:3001\",", "");
    assert!(missing.contains("nodes[1]") && missing.contains("`rpc`"), "{missing}");
    let unknown = changed("\"rpc\": \"localhost:3001\"", "\"rcp\": \"localhost:3001\"");
    assert!(unknown.contains("nodes[1]") && unknown.contains("`rcp`"), "{unknown}");
    assert!(changed("\"localhost:3001\"", "3001").contains("nodes[1].rpc"));
    let array = r#"[{"data": "a", "rpc": "b:1", "store": "b:2"}, ["d", "b:3", "b:4"]]"#;
    for text in [array.to_owned(), config_json(array, "")] {
        let why = parse_error(&text);
        assert!(why.contains("nodes[1]") && why.contains("expected an object"), "{why}");
    }
    assert!(parse_error(&format!("{GO_PROGRAM_CONFIG} x")).contains("trailing"));
    assert!(parse_error("[]").contains("nodes"));
    assert!(Options::parse(GO_PROGRAM_CONFIG).unwrap().node(3).unwrap_err().to_string().contains("no node 3"));
    assert!(Options::read(Path::new("does/not/exist")).unwrap_err().to_string().contains("does/not/exist"));
}

#[test]
fn nodes_on_different_hosts_may_have_the_same_directory() {
    let node = |rpc: &str| format!(r#"{{"data": "/var/lib/kv", "rpc": "{rpc}:1", "http": "{rpc}:2"}}"#);
    let nodes = |hosts: [&str; 3]| format!("[{}]", hosts.map(node).join(","));
    assert!(Options::parse(&nodes(["10.0.0.1", "10.0.0.2", "10.0.0.3"])).is_ok());
    let same = nodes(["a", "b", "a"]).replacen("a:1", "a:3", 1).replacen("a:2", "a:4", 1);
    let why = parse_error(&same);
    assert!(
        why.contains("nodes[2].data: the data directory /var/lib/kv is also nodes[0].data, on the same host"),
        "{why}"
    );
}

#[test]
fn the_listen_address_may_differ_from_the_advertised_one() {
    let listens = |listen: &str| {
        let text =
            format!(r#"[{{"data": "d", "rpc": "kv.example:3000", "http": "kv.example:4000", "listen": {listen}}}]"#);
        let config = Options::parse(&text).map_err(|error| error.to_string())?;
        assert_eq!((&*config.nodes[0].rpc, &*config.nodes[0].store), ("kv.example:3000", "kv.example:4000"));
        Ok::<_, String>(["rpc", "store"].map(|name| config.listen_option(0, name).map(|option| option.address)))
    };
    let both = |rpc: &str, http: &str| Ok::<_, String>([Some(rpc.to_owned()), Some(http.to_owned())]);
    assert_eq!(listens(r#""0.0.0.0""#), both("0.0.0.0:3000", "0.0.0.0:4000"));
    assert_eq!(listens(r#""::""#), both("[::]:3000", "[::]:4000"));
    assert_eq!(listens(r#""[::]""#), both("[::]:3000", "[::]:4000"));
    assert_eq!(listens(r#"{"rpc": "0.0.0.0:1", "http": "eth0.local"}"#), both("0.0.0.0:1", "eth0.local:4000"));
    assert_eq!(listens(r#"{"store": "[::1]:5"}"#), Ok([None, Some("[::1]:5".into())]));
    assert_eq!(listens("{}"), Ok([None, None]));
    for (wrong, words) in [
        (r#""0.0.0.0:3000""#, "not a host without a port"),
        (r#""""#, "not a host without a port"),
        ("null", "a host, or an object"),
        ("7", "a host, or an object"),
        (r#"{"rcp": "a:1"}"#, "unknown field `rcp`"),
        (r#"{"rpc": "a:b"}"#, "nodes[0].listen.rpc: \"a:b\" is neither a host nor host:port"),
        (r#"{"http": ":80"}"#, "nodes[0].listen.http"),
        (r#""http://0.0.0.0""#, "is a URL"),
        (r#"{"http": "http://0.0.0.0:4000"}"#, "nodes[0].listen.http: \"http://0.0.0.0:4000\" is a URL"),
        (r#"{"rpc": "0.0.0.0 "}"#, "nodes[0].listen.rpc: \"0.0.0.0 \" is not an address"),
    ] {
        let why = listens(wrong).expect_err(wrong);
        assert!(why.contains(words) && why.contains("nodes[0].listen"), "{wrong}: {why}");
    }
}

#[test]
fn common_json_mistakes_are_explained() {
    for (from, to, words) in [
        ("{\"badger\"", "// the first\n{\"badger\"", &["line 2", "JSON has no comments"][..]),
        ("{\"badger\"", "# the first\n{\"badger\"", &["line 2", "JSON has no comments"]),
        ("\"badger\"", "“badger”", &["line 2", "found “, but JSON needs the straight double quotation mark \""]),
        ("\"badger\"", "'badger'", &["line 2", "found ', but JSON needs"]),
        ("{\"badger\"", "\u{a0}{\"badger\"", &["line 2", "found '\\u{a0}'"]),
        ("}\n]", "},\n]", &["line 5", "trailing comma"]),
    ] {
        let why = parse_error(&GO_PROGRAM_CONFIG.replacen(from, to, 1));
        assert!(words.iter().all(|word| why.contains(word)), "{to}: {why}");
    }
}

#[test]
fn a_file_in_a_windows_encoding_is_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let expected = Options::parse(GO_PROGRAM_CONFIG).unwrap();
    let lines = GO_PROGRAM_CONFIG.replace('\n', "\r\n");
    let utf16: Vec<u8> = format!("\u{feff}{lines}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [format!("\u{feff}{lines}").into_bytes(), utf16] {
        std::fs::write(file.path(), bytes).unwrap();
        assert_eq!(Options::read(file.path()).unwrap(), expected);
    }
    std::fs::write(file.path(), b"{\"cluster\": \"Z\xfcrich\"}").unwrap();
    let why = Options::read(file.path()).unwrap_err().to_string();
    assert!(why.contains("line 1, column 15") && why.contains("Save the file with the encoding UTF-8"), "{why}");
}
