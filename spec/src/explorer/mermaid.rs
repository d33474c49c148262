//! Writes a path as a sequence diagram of Mermaid, which many Markdown viewers draw.

use serde_json::Value;
use std::fmt::Write;

/// Escapes what Mermaid would take for syntax or for HTML.
fn escaped(text: &Value) -> String {
    let escape = |c: char| if "#;<>&%\"\n".contains(c) { format!("#{};", u32::from(c)) } else { c.into() };
    text.as_str().unwrap_or_default().chars().map(escape).collect()
}

/// The diagram of the page's `data`, without the steps of a script.
pub(super) fn diagram(data: &Value) -> String {
    let all = |value: &'_ Value| value.as_array().cloned().unwrap_or_default();
    let names = all(&data["about"]["nodes"]);
    let lane = |name: &Value| format!("p{}", names.iter().position(|other| other == name).unwrap_or(0));
    let mut lines = Vec::from_iter(names.iter().map(|name| format!("participant {} as {}", lane(name), escaped(name))));
    for step in all(&data["moments"]).iter().filter(|moment| moment["link"].is_string()).map(|moment| &moment["step"]) {
        let actor = lane(&step["actor"]);
        lines.push(match step["kind"].as_str() {
            Some("deliver") => format!("{}->>{actor}: {}", lane(&step["src"]), escaped(&step["label"])),
            _ => format!("Note over {actor}: {}", escaped(&step["what"])),
        });
        for sent in all(&step["sends"]).iter().filter(|sent| sent[2].is_string()) {
            lines.push(format!("{actor}--x{}: {} ({})", lane(&sent[0]), escaped(&sent[1]), escaped(&sent[2])));
        }
        lines.extend(all(&step["broke"]).first().map(|why| format!("Note over {actor}: violates {}", escaped(why))));
    }
    lines.iter().fold("sequenceDiagram\n".to_owned(), |mut text, line| {
        let _ = writeln!(text, "    {line}");
        text
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn deliveries_are_arrows_and_labels_stay_text() {
        let fired =
            json!({"actor": "node 0", "kind": "timeout", "what": "a timer", "sends": [["node 1", "x", "lost"]]});
        let delivered =
            json!({"actor": "node 1", "kind": "deliver", "src": "node 0", "label": "put <b>; #1", "broke": ["y"]});
        let moments = json!([{}, {"link": "0", "step": fired}, {"link": "1", "step": delivered}]);
        let expected = "\
sequenceDiagram
    participant p0 as node 0
    participant p1 as node 1
    Note over p0: a timer
    p0--xp1: x (lost)
    p0->>p1: put #60;b#62;#59; #35;1
    Note over p1: violates y
";
        assert_eq!(super::diagram(&json!({"about": {"nodes": ["node 0", "node 1"]}, "moments": moments})), expected);
    }
}
