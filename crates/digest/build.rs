//! Locates `record.json`, the result of the last model check. In the workspace it is in `spec/`. A
//! published package has a copy beside its `Cargo.toml`, because `cargo package` copies the file
//! that the manifest's `readme` key names.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_package = std::path::Path::new("record.json").exists();
    println!("cargo::rustc-env=RECORD={}", if is_package { "record.json" } else { "../../spec/record.json" });
}
