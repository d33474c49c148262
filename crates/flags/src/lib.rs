//! Lets a crate find out whether its arithmetic panics on overflow, and which dependency versions
//! it is compiled with.
//!
//! The model checker relies on those panics to detect overflows, but the build profile can turn
//! them off. `cfg(overflow_checks)` would report the setting, but it needs a nightly compiler. So
//! this crate provides a procedural macro, which runs inside the compiler and can read the flags
//! that the calling crate is compiled with.

mod dependencies;

use proc_macro::{Literal, TokenStream, TokenTree};

/// Expands to an `Option<bool>` that says whether integer overflow panics in the calling crate. The
/// value is `None` if the compiler's flags can't be read.
#[proc_macro]
pub fn overflow_checks(_: TokenStream) -> TokenStream {
    overflow_checks_expression(&compiler_flags())
        .parse()
        .expect("the expansion should parse, because it is one of a few fixed Rust expressions")
}

/// Expands to a string with the crates that the named direct dependency was compiled with, as in
/// `"imbl 7.0.2,serde 1.0.229"`. Crates of unknown version are left out.
#[doc(hidden)]
#[proc_macro]
pub fn linked_crate_versions(name: TokenStream) -> TokenStream {
    let linked = dependencies::linked_crates(&compiler_flags(), &name.to_string()).unwrap_or_default();
    let known: Vec<_> = linked.into_iter().filter_map(|(name, version)| Some(format!("{name} {}", version?))).collect();
    TokenTree::from(Literal::string(&known.join(","))).into()
}

/// Expands to a note that lists the crates of `dependencies!` whose versions differ from those that
/// the last model check used, or to `""` if none differs. The environment variable
/// `RECORDED_DEPENDENCIES` holds the versions of that check.
#[doc(hidden)]
#[proc_macro]
pub fn changed_dependencies_note(name: TokenStream) -> TokenStream {
    let linked = dependencies::linked_crates(&compiler_flags(), &name.to_string()).unwrap_or_default();
    let recorded = std::env::var("RECORDED_DEPENDENCIES").unwrap_or_default();
    TokenTree::from(Literal::string(&dependencies::dependency_difference_note(&linked, &recorded))).into()
}

fn compiler_flags() -> Vec<String> {
    // `std::env::args` would panic on an argument that is not Unicode, such as some paths.
    std::env::args_os().map(|flag| flag.to_string_lossy().into_owned()).collect()
}

/// Returns the expansion of `overflow_checks!` for a compiler that was started with `flags`.
fn overflow_checks_expression(flags: &[String]) -> &'static str {
    // An argument `@FILE` means that the compiler reads further flags from a file, which is not
    // parsed here.
    if flags.len() < 2 || flags.iter().any(|flag| flag.starts_with('@')) {
        return "::core::option::Option::None";
    }
    match flags.iter().rev().find_map(|flag| overflow_checks_value(flag)) {
        Some("y" | "yes" | "on" | "true") => "::core::option::Option::Some(true)",
        Some("n" | "no" | "off" | "false") => "::core::option::Option::Some(false)",
        Some(_) => "::core::option::Option::None",
        // Without the flag, overflow checks are on exactly when debug assertions are.
        None => "::core::option::Option::Some(::core::cfg!(debug_assertions))",
    }
}

/// Returns the value that `flag` gives to `-C overflow-checks`, if it sets that option. Both
/// `-C name=value` and `-Cname=value` are recognised.
fn overflow_checks_value(flag: &str) -> Option<&str> {
    let flag = flag.strip_prefix("--codegen=").or(flag.strip_prefix("-C")).unwrap_or(flag).trim_start();
    let rest = flag.strip_prefix("overflow-checks").or(flag.strip_prefix("overflow_checks"))?;
    if rest.is_empty() { Some("yes") } else { rest.strip_prefix('=') }
}

#[cfg(test)]
mod tests {
    use super::overflow_checks_expression;

    #[test]
    fn the_last_flag_wins_and_debug_assertions_are_the_default() {
        for (flags, expected) in [
            ("rustc a.rs -C overflow-checks=on", "Some(true)"),
            ("rustc a.rs -Coverflow-checks=off", "Some(false)"),
            ("rustc a.rs --codegen=overflow_checks=no", "Some(false)"),
            ("rustc a.rs -C overflow-checks", "Some(true)"),
            ("rustc a.rs -C overflow-checks=on -C overflow-checks=n", "Some(false)"),
            ("rustc a.rs -C overflow-checks=perhaps", "None"),
            ("rustc a.rs -O", "Some(::core::cfg!(debug_assertions))"),
            ("rustc @flags", "None"),
            ("", "None"),
        ] {
            let flags: Vec<String> = flags.split_whitespace().map(String::from).collect();
            assert_eq!(overflow_checks_expression(&flags), format!("::core::option::Option::{expected}"), "{flags:?}");
        }
    }
}
