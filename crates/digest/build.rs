//! Locates the record of the last model check. A published package has its own copy next to its
//! manifest: see the `readme` key in that manifest.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_package = std::path::Path::new("record.json").exists();
    println!("cargo::rustc-env=RECORD={}", if is_package { "record.json" } else { "../../spec/record.json" });
}
