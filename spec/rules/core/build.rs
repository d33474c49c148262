//! Exports the sources that this crate is compiled from.

fn main() -> std::io::Result<()> {
    source_snapshot::export_sources("spec/rules/core")
}
