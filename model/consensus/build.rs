//! Passes a snapshot of this crate's source files to the build scripts of the crates that depend on
//! it. The crate `source_snapshot` explains why.

fn main() -> std::io::Result<()> {
    source_snapshot::export_sources("model/consensus")
}
