//! Exports the directory of this package. See `build.rs` of `paxos-model`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::metadata=root={}", std::env::var("CARGO_MANIFEST_DIR").expect("cargo tells it"));
}
