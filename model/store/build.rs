//! Build script that exports a copy of this crate's sources. Dependent crates compute the
//! protocol's digest from that copy.

fn main() -> std::io::Result<()> {
    source_snapshot::export_sources("model/store")
}
