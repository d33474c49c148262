//! Exports this package's directory to the build scripts of dependent packages. They hash the
//! protocol's source code, which includes this package. See `build.rs` of `paxos-model`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::metadata=root={}", std::env::var("CARGO_MANIFEST_DIR").expect("cargo tells it"));
}
