//! Divides the model's coverage points between the scopes and the tests of fixed cases.

use crate::rules::verdict::coverage_points;

/// No scope reaches these points. The tests in `spec/tests/cases/` must.
pub const LEFT_TO_CASES: [&str; 17] = [
    "EtcdLacksWrites",
    "JumpFromFloor",
    "LargerVotersSought",
    "LearnerUndeclared",
    "LoginOlderThanClocks",
    "LoginYoungerThanClocks",
    "MemberFilled",
    "MovedNodeCalled",
    "OldBarriersDropped",
    "OldestWanted",
    "PollRepeated",
    "QuotaOfQuorum",
    "RetentionTakesUnused",
    "ShortJumpAhead",
    "ShortJumpTooHigh",
    "TimeoutDoubled",
    "TimeoutShortened",
];

/// Those of [`coverage_points`] that the default scopes must reach.
pub fn of_scopes() -> Vec<(String, String, bool)> {
    coverage_points().into_iter().filter(|(name, ..)| !LEFT_TO_CASES.contains(&name.as_str())).collect()
}
