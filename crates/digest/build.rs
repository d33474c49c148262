//! Finds the record of the check. A package has a copy beside its manifest: see `readme` there.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_package = std::path::Path::new("record.json").exists();
    println!("cargo::rustc-env=RECORD={}", if is_package { "record.json" } else { "../../spec/record.json" });
}
