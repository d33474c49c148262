//! Tells a crate whether its arithmetic panics at an overflow.
//!
//! The model checker relies on those panics to detect overflows, but the build profile can turn
//! them off. `cfg(overflow_checks)` would report the setting, but it needs a nightly compiler. So
//! this crate provides a procedural macro, which runs inside the compiler and can read the flags
//! that the calling crate is compiled with.

use proc_macro::TokenStream;

/// Expands to an `Option<bool>` that says whether integer overflow panics in the calling crate. The
/// value is `None` if the compiler's flags can't be read.
#[proc_macro]
pub fn overflow_checks(_: TokenStream) -> TokenStream {
    // Not `args`, which panics at an argument that is not Unicode: a path can be one.
    let flags: Vec<String> = std::env::args_os().map(|flag| flag.to_string_lossy().into_owned()).collect();
    expression(&flags).parse().expect("it is an expression")
}

/// The macro's expansion when the compiler was started with `flags`.
fn expression(flags: &[String]) -> &'static str {
    // A compiler that reads its flags from a file has `@FILE` here.
    if flags.len() < 2 || flags.iter().any(|flag| flag.starts_with('@')) {
        return "::core::option::Option::None";
    }
    match flags.iter().rev().find_map(|flag| value(flag)) {
        Some("y" | "yes" | "on" | "true") => "::core::option::Option::Some(true)",
        Some("n" | "no" | "off" | "false") => "::core::option::Option::Some(false)",
        Some(_) => "::core::option::Option::None",
        // Without the flag the compiler does as it does with debug assertions.
        None => "::core::option::Option::Some(::core::cfg!(debug_assertions))",
    }
}

/// The value that `flag` gives to `-C overflow-checks`, if it sets that option. Both
/// `-C name=value` and `-Cname=value` are recognised.
fn value(flag: &str) -> Option<&str> {
    let flag = flag.strip_prefix("--codegen=").or(flag.strip_prefix("-C")).unwrap_or(flag).trim_start();
    let rest = flag.strip_prefix("overflow-checks").or(flag.strip_prefix("overflow_checks"))?;
    if rest.is_empty() { Some("yes") } else { rest.strip_prefix('=') }
}

#[cfg(test)]
mod tests {
    use super::expression;

    #[test]
    fn the_last_flag_counts_and_without_one_debug_assertions_do() {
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
            assert_eq!(expression(&flags), format!("::core::option::Option::{expected}"), "{flags:?}");
        }
    }
}
