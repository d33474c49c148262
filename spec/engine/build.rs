//! Makes a copy of this crate's source files available to the builds of crates that depend on it.

fn main() -> std::io::Result<()> {
    source_snapshot::export_sources("spec/engine")
}
