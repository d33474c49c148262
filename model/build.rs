//! Exports the source directories of this package and of `actor-step` to the build scripts of
//! dependent packages. The node's build hashes these sources and compares the digest with the one
//! that the last model check recorded.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    for (name, variable) in [("root", "CARGO_MANIFEST_DIR"), ("step", "DEP_ACTOR_STEP_ROOT")] {
        println!("cargo::metadata={name}={}", std::env::var(variable).expect("cargo tells it"));
    }
}
