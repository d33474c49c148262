//! The names of trace files.

use std::fmt;

/// The parts of a trace file's name, such as `node0-life000003-file0002.ndjson`. The name ends in
/// `-cut.ndjson` if the node could not write the file to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName {
    /// The number of the node that wrote the file.
    pub node: u64,
    /// The number of the replica's incarnation (the period from one start to the next, called
    /// `life` in the file name), and the number of the file within that incarnation.
    pub number: (u64, u64),
    /// Whether the file is incomplete, because the node could not write it to its end.
    pub cut: bool,
}

impl FileName {
    /// Parses a file name without a directory part. Returns `None` if it is not the name of a trace
    /// file.
    pub fn parse(name: &str) -> Option<FileName> {
        let rest = name.strip_prefix("node")?.strip_suffix(".ndjson")?;
        let (node, rest) = rest.split_once("-life")?;
        let (rest, cut) = rest.strip_suffix("-cut").map_or((rest, false), |rest| (rest, true));
        let (incarnation, file) = rest.split_once("-file")?;
        Some(FileName { node: node.parse().ok()?, number: (incarnation.parse().ok()?, file.parse().ok()?), cut })
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FileName { node, number: (incarnation, file), cut } = self;
        write!(f, "node{node}-life{incarnation:06}-file{file:04}{}.ndjson", if *cut { "-cut" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_formatted_file_name_parses_to_the_same_parts() {
        for (name, text) in [
            (FileName { node: 0, number: (3, 2), cut: false }, "node0-life000003-file0002.ndjson"),
            (FileName { node: 12, number: (1_234_567, 0), cut: true }, "node12-life1234567-file0000-cut.ndjson"),
        ] {
            assert_eq!(name.to_string(), text);
            assert_eq!(FileName::parse(text), Some(name));
        }
        for text in ["node0-life1.ndjson", "node-life1-file1.ndjson", "node0-life1-file1", "lock", ""] {
            assert_eq!(FileName::parse(text), None, "{text:?}");
        }
    }
}
