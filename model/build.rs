//! The build script. It exports a snapshot of the source files from which this crate is compiled,
//! using `source_snapshot`.

fn main() -> std::io::Result<()> {
    source_snapshot::export_sources("model")
}
