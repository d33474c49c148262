//! The command that starts a node which was added to a cluster.

/// Text as one word of a shell.
fn word(text: &str) -> String {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "._:/-".contains(char);
    let is_word = !text.is_empty() && text.chars().all(is_plain);
    if is_word { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The shell command that starts node `node` and joins it to `cluster`, given as its name and ID.
/// Other nodes reach the node at `rpc`, and clients at `http`. `data` is its data directory.
pub fn join_command(cluster: (&str, u64), node: u64, rpc: &str, http: &str, data: &str) -> String {
    let (name, id) = cluster;
    let [name, rpc, http, data] = [name, rpc, http, data].map(word);
    format!("node join --cluster {name} --cluster-id {id:x} --node {node} --rpc {rpc} --http {http} --data {data}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_one_word() {
        for (text, expected) in [
            ("db-1.example:3000", "db-1.example:3000"),
            ("[::1]:3000", "'[::1]:3000'"),
            ("my cluster; rm -r ~", "'my cluster; rm -r ~'"),
            ("it's", r"'it'\''s'"),
            ("", "''"),
        ] {
            assert_eq!(word(text), expected);
        }
    }
}
