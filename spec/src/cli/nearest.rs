//! Builds the error message for an unknown name, with suggestions of similar names.

/// The minimum similarity of a suggested name. Equal names have similarity 1.
const SIMILARITY_MIN: f64 = 0.75;
/// How much less similar than the nearest name another suggested name may be.
const DISTANCE_MAX: f64 = 0.1;

/// Builds the one-line error message for an unknown `name` of this `kind`. The message suggests
/// similar names from `known`. It also mentions `list_with`, the command that lists all names.
pub(crate) fn unknown_name_error(kind: &str, name: &str, known: &[&str], list_with: &str) -> String {
    let mut near: Vec<(f64, &str)> = known.iter().map(|other| (similarity(name, other), *other)).collect();
    let best = near.iter().map(|(similarity, _)| *similarity).fold(0.0, f64::max);
    near.retain(|(similarity, _)| *similarity >= SIMILARITY_MIN.max(best - DISTANCE_MAX));
    near.sort_by(|a, b| b.0.total_cmp(&a.0));
    let names: Vec<String> = near.iter().take(3).map(|(_, other)| format!("`{other}`")).collect();
    match names.as_slice() {
        [] => format!("there is no {kind} `{name}`; {list_with} shows all"),
        [only] => format!("there is no {kind} `{name}`; nearest is {only}; {list_with} shows all"),
        several => format!("there is no {kind} `{name}`; nearest are {}; {list_with} shows all", several.join(", ")),
    }
}

fn similarity(name: &str, other: &str) -> f64 {
    let name = name.to_lowercase();
    let other = other.to_lowercase();
    let part = name.len() >= 3 && (other.contains(&name) || name.contains(&other));
    strsim::jaro_winkler(&name, &other).max(if part { 0.9 } else { 0.0 })
}

#[cfg(test)]
mod tests {
    use super::unknown_name_error;

    #[test]
    fn the_nearest_names_come_first() {
        let known = ["one-slot", "two-slots", "five-replicas", "explore"];
        assert_eq!(
            unknown_name_error("scope", "one-slto", &known, "--list"),
            "there is no scope `one-slto`; nearest is `one-slot`; --list shows all"
        );
        assert!(unknown_name_error("scope", "slot", &known, "--list").contains("nearest are `one-slot`, `two-slots`;"));
        assert!(unknown_name_error("scope", "explor", &known, "--list").contains("`explore`"));
        assert_eq!(unknown_name_error("scope", "zzz", &known, "--list"), "there is no scope `zzz`; --list shows all");
    }
}
