use super::code::code;

/// Each row lists sources that differ only in comments and layout.
const SAME_CODE: [&[&str]; 14] = [
    &["fn f() {}", "fn f() { /* none */ }", "//! Module.\n\n// Line.\nfn f(\n) {\n}\n"],
    &["struct A;", "/// One.\nstruct A;", "/** Another. */ struct A;", "#[doc = \"A\"]\n#[doc = r\"B\"]\nstruct A;"],
    &["mod a { fn f() {} }", "mod a { //! Inner.\n fn f() {} }", "mod a { #![doc = \"Inner\"] fn f() {} }"],
    &["f(a);", "f(\n    a,\n);"],
    &["f::<A>(a, b)?.c", "f::<A>(\n    a,\n    b,\n)?\n.c"],
    &["fn f<T>(a: T) {}", "fn f<T>(\n    a: T,\n) {}"],
    &["f(a)(b)", "f(a)(b,)"],
    &["[a, b]", "[\n    a,\n    b,\n]"],
    &["A { a: 1, b }", "A {\n    a: 1,\n    b,\n}"],
    &["(a, b)", "(\n    a,\n    b,\n)"],
    &["A<B, Vec<C>>", "A<\n    B,\n    Vec<C>,\n>"],
    &["match a { 1 => b, _ => c }", "match a {\n    1 => b,\n    _ => c,\n}"],
    &["assert!(f(a), b)", "assert!(\n    f(\n        a,\n    ),\n    b\n)"],
    &["a\n    && b", "a && b"],
];

/// Each row has two sources whose meanings differ, or may differ.
const DIFFERENT_CODE: [(&str, &str); 19] = [
    ("f(a)", "f(b)"),
    ("a b", "ab"),
    ("a + b", "a - b"),
    ("a >> b", "a > > b"),
    ("a && b", "a & &b"),
    ("a <<T>::b", "a < <T>::b"),
    ("..=a", ".. =a"),
    ("\"a  b\"", "\"a b\""),
    ("\"// a\"", "\"// b\""),
    ("\"a\\n\"", "\"a\n\""),
    ("(a,)", "(a)"),
    ("fn f() -> (A,) {}", "fn f() -> (A) {}"),
    ("return (a,)", "return (a)"),
    ("f((a,))", "f((a))"),
    ("{ a }", "( a )"),
    ("m!(a,)", "m!(a)"),
    ("macro_rules! m { ($($a:tt,)*) => { f($($a,)*) } }", "macro_rules! m { ($($a:tt,)*) => { f($($a)*) } }"),
    ("#[doc(hidden)] struct A;", "struct A;"),
    ("#[cfg(test)] struct A;", "struct A;"),
];

#[test]
fn only_comments_and_layout_are_ignored() {
    for sources in SAME_CODE {
        for source in sources {
            assert_eq!(code(source), code(sources[0]), "{source}");
        }
    }
    for (one, other) in DIFFERENT_CODE {
        assert_ne!(code(one).unwrap(), code(other).unwrap(), "{one} and {other}");
    }
    assert_eq!(code("fn f() {}\n\nfn g( {}"), Err("line 3 is not Rust".into()));
}
