//! Lists the scopes of renewals in the memory of a quorum.

use super::Found;
use super::catalogue::{checking, larger, scope};
use crate::rules::scopes::standalone::Method::SingleSteps;
use crate::rules::scopes::standalone::StandaloneScope;
use paxos_rules::store::lease_quorum::Change::{
    ForeignKey, Grant, Members, Raise, RemovedPermission, Renewal, Revocation,
};
use paxos_rules::store::lease_quorum::Move::{
    Absence, Conclude, Decide, Election, HearTimes, Outage, Renew, Restart, Revert, Silence, Snapshot, StaleTick,
};
use paxos_rules::store::lease_quorum::{
    EXPIRES, EXPIRES_CLOSED, EXPIRES_UNMARKED, LeaseQuorumScope, Move, RENEWED, RENEWED_BY_NEW_MEMBERS, UNLIMITED,
};

const THREE: LeaseQuorumScope = LeaseQuorumScope::THREE;
const ALONE: LeaseQuorumScope = LeaseQuorumScope { memberships: &[&[0]], ttl_steps: 2, ..THREE };
/// The two memberships share no voter, so no quorums of both intersect.
const MOVED: LeaseQuorumScope =
    LeaseQuorumScope { memberships: &[&[0], &[1], &[0]], witnesses: &[EXPIRES, RENEWED_BY_NEW_MEMBERS], ..THREE };
const RENEWALS: (Move, u8) = (Renew, UNLIMITED);

const fn lasts(
    name: &'static str,
    description: &'static str,
    bounds: &'static str,
    explore: fn() -> Found,
) -> StandaloneScope {
    checking("lease-lasts-its-ttl", scope(SingleSteps, name, description, bounds, explore))
}

pub(crate) static SCOPES: &[StandaloneScope] = &[
    lasts(
        "memory-renewals",
        "Three voters renew a lease in memory and consent to its expiry, while it is revoked.",
        "3 voters, single messages; any number of renewals and steps of time, 1 revocation",
        || LeaseQuorumScope { moves: &[RENEWALS, (Decide(Revocation), 1)], ..THREE }.explore(),
    ),
    lasts(
        "memory-renewals-restarts",
        "Voters restart, and forget their renewals and consents.",
        "3 voters, single messages; any number of renewals, restarts and steps of time",
        || LeaseQuorumScope { moves: &[RENEWALS, (Restart, UNLIMITED)], ..THREE }.explore(),
    ),
    lasts(
        "memory-renewals-ages",
        "A voter hears the remaining times of all others, while a renewal is on its way to them.",
        "3 voters, single messages; 1 renewal, 1 restart, 1 round of remaining times, any number of steps of time",
        || LeaseQuorumScope { moves: &[(Renew, 1), (Restart, 1), (HearTimes, 1)], ttl_steps: 2, ..THREE }.explore(),
    ),
    lasts(
        "memory-renewals-alone",
        "A voter restarts or reverts to old serial numbers, while its lease ends and is granted again.",
        "1 voter; any number of renewals, restarts, reverts and steps of time; 2 logged renewals, 1 revocation, 1 grant",
        || {
            let moves = &[
                RENEWALS,
                (Restart, UNLIMITED),
                (Revert, UNLIMITED),
                (Decide(Renewal), 2),
                (Decide(Revocation), 1),
                (Decide(Grant), 1),
            ];
            LeaseQuorumScope { moves, ttl_steps: 1, ..ALONE }.explore()
        },
    ),
    lasts(
        "memory-renewals-silence",
        "A voter's clock lags, because signs of a quorum are late or missing, and its ticks use old states.",
        "1 voter; any number of renewals, silences, outages, stale ticks and steps of time; 1 logged renewal, 1 restart",
        || {
            let moves = &[
                RENEWALS,
                (Silence, UNLIMITED),
                (Outage, UNLIMITED),
                (StaleTick, UNLIMITED),
                (Decide(Renewal), 1),
                (Restart, 1),
            ];
            LeaseQuorumScope { moves, ticks_at_once: false, ..ALONE }.explore()
        },
    ),
    lasts(
        "memory-renewals-absences",
        "Voters are cut off and make up the time that they have missed, but not that of an election.",
        "3 voters, single messages; 1 renewal, 1 absence, 1 election, any number of steps of time",
        || LeaseQuorumScope { moves: &[(Renew, 1), (Absence, 1), (Election, 1)], ttl_steps: 2, ..THREE }.explore(),
    ),
    lasts(
        "memory-renewals-members",
        "The vote moves to another node and back, and a snapshot skips both changes.",
        "2 nodes, 3 memberships of 1 voter; any number of renewals, snapshots and steps of time; 1 logged renewal",
        || {
            let moves = &[RENEWALS, (Decide(Members), 2), (Snapshot, UNLIMITED), (Decide(Renewal), 1)];
            LeaseQuorumScope { moves, ..MOVED }.explore()
        },
    ),
    lasts(
        "memory-renewals-growth",
        "One voter becomes three, so that two of them are a quorum without the first.",
        "3 nodes, 1 change of members, single messages; 1 renewal, any number of steps of time",
        || {
            LeaseQuorumScope { memberships: &[&[0], &[0, 1, 2]], moves: &[(Renew, 1), (Decide(Members), 1)], ..THREE }
                .explore()
        },
    ),
    lasts(
        "memory-renewals-learners",
        "The members change, and the voters stay. Only a node that has skipped the change restarts its timer.",
        "2 voters, 1 change of members, single messages; 1 renewal, 1 snapshot, any number of steps of time",
        || {
            let moves = &[(Renew, 1), (Decide(Members), 1), (Snapshot, 1)];
            let witnesses = &[EXPIRES, RENEWED_BY_NEW_MEMBERS];
            LeaseQuorumScope { memberships: &[&[0, 1], &[0, 1]], moves, witnesses, ..THREE }.explore()
        },
    ),
    lasts(
        "memory-renewals-closed",
        "A voter learns that a quorum refuses a serial number for good, and ends the lease a TTL later.",
        "3 voters, single messages; 1 renewal, 2 restarts, 2 conclusions, any number of steps of time",
        || {
            let moves = &[(Renew, 1), (Restart, 2), (Conclude, 2)];
            LeaseQuorumScope { moves, witnesses: &[EXPIRES_CLOSED, RENEWED], ..THREE }.explore()
        },
    ),
    lasts(
        "memory-renewals-raise",
        "The feature level is raised while nodes time the lease by themselves, and then it is marked.",
        "2 voters, single messages; any number of renewals and steps of time; the raise, 2 logged renewals",
        || {
            let moves = &[RENEWALS, (Decide(Raise), 1), (Decide(Renewal), 2)];
            let witnesses = &[EXPIRES, EXPIRES_UNMARKED, RENEWED];
            LeaseQuorumScope { memberships: &[&[0, 1]], level: 4, moves, witnesses, ..THREE }.explore()
        },
    ),
    checking(
        "removed-permission-holds",
        scope(
            SingleSteps,
            "memory-renewals-users",
            "The holder loses its permission.",
            "3 voters, single messages; 1 renewal, any number of steps of time; 1 change of the user",
            || LeaseQuorumScope { moves: &[(Renew, 1), (Decide(RemovedPermission), 1)], ..THREE }.explore(),
        ),
    ),
    checking(
        "removed-permission-holds",
        scope(
            SingleSteps,
            "memory-renewals-keys",
            "The lease gets a key that the holder may not write.",
            "3 voters, single messages; 1 renewal, any number of steps of time; 1 key",
            || LeaseQuorumScope { moves: &[(Renew, 1), (Decide(ForeignKey), 1)], ..THREE }.explore(),
        ),
    ),
    checking(
        "lease-ends",
        scope(
            SingleSteps,
            "memory-renewals-end",
            "From every state, a dead holder's lease ends in time, and a live holder stops needing the log.",
            "3 voters, of which 1 may stay down; 1 renewal, 1 restart, any number of steps of time",
            || {
                LeaseQuorumScope { moves: &[(Renew, 1), (Restart, 1)], ttl_steps: 2, checks_progress: true, ..THREE }
                    .explore()
            },
        ),
    ),
    checking(
        "lease-ends",
        scope(
            SingleSteps,
            "memory-renewals-end-members",
            "As memory-renewals-end, after changes of the members.",
            "2 nodes, 3 memberships of 1 voter; 1 renewal, any number of snapshots and steps of time",
            || {
                let moves = &[(Renew, 1), (Decide(Members), 2), (Snapshot, UNLIMITED)];
                LeaseQuorumScope { moves, checks_progress: true, witnesses: &[EXPIRES], ..MOVED }.explore()
            },
        ),
    ),
    larger(lasts(
        "memory-renewals-longer",
        "As memory-renewals, with restarts, a logged renewal and finer time.",
        "3 voters, single messages; any number of renewals, restarts and steps of time; 1 logged renewal, 1 revocation",
        || {
            let moves = &[RENEWALS, (Restart, UNLIMITED), (Decide(Renewal), 1), (Decide(Revocation), 1)];
            LeaseQuorumScope { moves, ..THREE }.explore()
        },
    )),
    larger(lasts(
        "memory-renewals-five",
        "As memory-renewals-restarts, with five voters.",
        "5 voters, single messages; any number of renewals, restarts and steps of time",
        || {
            LeaseQuorumScope { memberships: &[&[0, 1, 2, 3, 4]], moves: &[RENEWALS, (Restart, UNLIMITED)], ..THREE }
                .explore()
        },
    )),
    larger(lasts(
        "memory-renewals-replaced",
        "One of three voters is replaced by a fourth node.",
        "4 nodes, 1 change of members, single messages; 1 renewal, any number of steps of time",
        || {
            let moves = &[(Renew, 1), (Decide(Members), 1)];
            LeaseQuorumScope { memberships: &[&[0, 1, 2], &[1, 2, 3]], moves, ..THREE }.explore()
        },
    )),
    larger(lasts(
        "memory-renewals-members-restart",
        "As memory-renewals-members, with a restart.",
        "2 nodes, 3 memberships of 1 voter; any number of renewals, snapshots and steps of time; 1 logged renewal, 1 restart",
        || {
            let moves = &[RENEWALS, (Decide(Members), 2), (Snapshot, UNLIMITED), (Decide(Renewal), 1), (Restart, 1)];
            LeaseQuorumScope { moves, ..MOVED }.explore()
        },
    )),
    larger(lasts(
        "memory-renewals-members-revert",
        "As memory-renewals-members, while a full disk takes a node back to earlier members.",
        "2 nodes, 3 memberships of 1 voter; any number of renewals, snapshots and steps of time; 1 logged renewal, 1 revert",
        || {
            let moves = &[RENEWALS, (Decide(Members), 2), (Snapshot, UNLIMITED), (Decide(Renewal), 1), (Revert, 1)];
            LeaseQuorumScope { moves, ..MOVED }.explore()
        },
    )),
];
