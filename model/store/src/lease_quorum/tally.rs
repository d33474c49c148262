//! Counts the voters' answers to one question.

use super::messages::{Membership, Question, Verdict, VoterAnswer};
use crate::{Expiry, Lease};
use std::collections::BTreeMap;

/// The answers to one question that have arrived so far.
#[derive(Clone, Debug, Hash)]
pub struct Tally {
    question: Question,
    /// The number of voters that were asked. It decides only how long the node waits, and what it
    /// reports as the remaining time. A quorum is counted by the membership in the answers.
    asked: usize,
    /// The first answer of each node, by the node's number.
    answers: BTreeMap<usize, VoterAnswer>,
}

/// The most nodes that have given one and the same verdict in one membership.
struct Agreement {
    verdict: Verdict,
    membership: Membership,
    nodes: usize,
}

impl Agreement {
    fn is_quorum(&self) -> bool {
        self.nodes >= quorum_size(self.membership.voters)
    }
}

fn quorum_size(voters: usize) -> usize {
    voters / 2 + 1
}

impl Tally {
    /// Begins to count the answers to `question`, which was sent to `asked` voters.
    pub fn new(question: Question, asked: usize) -> Tally {
        Tally { question, asked, answers: BTreeMap::new() }
    }

    /// Counts the answer of `node`. For a node that cannot be reached, pass the default answer.
    pub fn record(&mut self, node: usize, answer: VoterAnswer) {
        self.answers.entry(node).or_insert(answer);
    }

    fn unanswered(&self) -> usize {
        self.asked.saturating_sub(self.answers.len())
    }

    /// Returns the largest agreement among the answers, of which `verdict_of` picks a verdict.
    fn largest_agreement(&self, verdict_of: impl Fn(&VoterAnswer) -> Option<Verdict>) -> Option<Agreement> {
        let given = || self.answers.values().filter_map(|answer| Some((verdict_of(answer)?, answer.membership?)));
        let agreements = given().map(|(verdict, membership)| {
            let nodes = given().filter(|other| *other == (verdict, membership)).count();
            Agreement { verdict, membership, nodes }
        });
        agreements.max_by_key(|agreement| (agreement.is_quorum(), agreement.nodes))
    }

    /// Returns the largest agreement to renew or to expire the lease at `index` in the question.
    fn agreement_on(&self, index: usize) -> Option<Agreement> {
        let is_agreement = |verdict: &Verdict| matches!(verdict, Verdict::Renewed(_) | Verdict::Consented);
        self.largest_agreement(|answer| answer.verdicts.get(index).copied().filter(is_agreement))
    }

    /// Returns the most voters that have answered within one membership, whatever their verdicts.
    fn attendance(&self) -> Option<Agreement> {
        self.largest_agreement(|_| Some(Verdict::Refused))
    }

    fn verdict_of_quorum(&self, index: usize) -> Option<Verdict> {
        self.agreement_on(index).filter(Agreement::is_quorum).map(|agreement| agreement.verdict)
    }

    /// Whether further answers can no longer change the result.
    pub fn is_settled(&self) -> bool {
        let is_decided = |agreement: Option<Agreement>| match agreement {
            Some(agreement) if agreement.is_quorum() => true,
            other => other.map_or(0, |agreement| agreement.nodes) + self.unanswered() < quorum_size(self.asked),
        };
        match &self.question {
            _ if self.unanswered() == 0 => true,
            Question::Remaining { .. } => self.is_remaining_time_settled(),
            question if question.lease_count() == 0 => is_decided(self.attendance()),
            Question::Consent { .. } => self
                .expiries()
                .all(|(index, expiry)| is_decided(self.agreement_on(index)) && is_decided(self.closers(index, expiry))),
            question => (0..question.lease_count()).all(|index| is_decided(self.agreement_on(index))),
        }
    }

    /// Whether a quorum of one membership has answered, and so could renew leases.
    pub fn has_quorum(&self) -> bool {
        self.attendance().is_some_and(|attendance| attendance.is_quorum())
    }

    /// Returns the lease at `index` in a [`Question::Renew`], if its renewal is acknowledged.
    pub fn renewed(&self, index: usize) -> Option<Lease> {
        if let Verdict::Renewed(lease) = self.verdict_of_quorum(index)? { Some(lease) } else { None }
    }

    /// Returns [`Tally::renewed`] for each lease of the question, in its order.
    pub fn renewals(&self) -> Vec<Option<Lease>> {
        (0..self.question.lease_count()).map(|index| self.renewed(index)).collect()
    }

    /// Returns the expiries of a [`Question::Consent`] that may be proposed.
    pub fn agreed_expiries(&self) -> Vec<Expiry> {
        let is_agreed = |index: usize| self.verdict_of_quorum(index) == Some(Verdict::Consented);
        self.expiries().filter(|(index, _)| is_agreed(*index)).map(|(_, expiry)| expiry).collect()
    }

    /// Returns each expiry of a [`Question::Consent`] that lacks a quorum, with the milliseconds
    /// until another voter can consent. They are 0 if no voter has told its remaining time.
    pub(super) fn postponed_expiries(&self) -> impl Iterator<Item = (Expiry, u64)> {
        let refused = self.expiries().filter(|(index, _)| self.verdict_of_quorum(*index).is_none());
        refused.map(|(index, expiry)| (expiry, self.remaining_times(index).first().copied().unwrap_or(0)))
    }

    /// Returns the expiries of a [`Question::Consent`] whose serial numbers a quorum will never
    /// again renew in memory.
    pub(super) fn closed_expiries(&self) -> impl Iterator<Item = Expiry> {
        let is_closed =
            |(index, expiry): &(usize, Expiry)| self.closers(*index, *expiry).is_some_and(|it| it.is_quorum());
        self.expiries().filter(is_closed).map(|(_, expiry)| expiry)
    }

    /// Returns the most voters of one membership that will never again renew the lease of `expiry`,
    /// which is at `index` in the question, in memory.
    fn closers(&self, index: usize, expiry: Expiry) -> Option<Agreement> {
        self.largest_agreement(|answer| {
            let has_consented = answer.verdicts.get(index) == Some(&Verdict::Consented);
            (has_consented || answer.floor >= Some(expiry.serial)).then_some(Verdict::Refused)
        })
    }

    fn expiries(&self) -> impl Iterator<Item = (usize, Expiry)> {
        let expiries = if let Question::Consent { expiries, .. } = &self.question { &expiries[..] } else { &[] };
        expiries.iter().copied().enumerate()
    }

    /// Returns the remaining times that voters have told for the lease at `index`, shortest first.
    fn remaining_times(&self, index: usize) -> Vec<u64> {
        let time = |answer: &VoterAnswer| match *answer.verdicts.get(index)? {
            Verdict::Remaining(ms) => Some(ms),
            Verdict::Timer { remaining_ms, uncounted_ms } => {
                Some(remaining_ms.saturating_sub(uncounted_ms - self.least_uncounted_ms()))
            }
            Verdict::Refused | Verdict::Renewed(_) | Verdict::Consented => None,
        };
        let mut times = Vec::from_iter(self.answers.values().filter_map(time));
        times.sort_unstable();
        times
    }

    /// Returns the least time that a timer has left uncounted. Its voter will ask for consent, and
    /// the others will then make up what they have missed.
    fn least_uncounted_ms(&self) -> u64 {
        let verdicts = self.answers.values().flat_map(|answer| &answer.verdicts);
        let uncounted = verdicts.filter_map(|verdict| match verdict {
            Verdict::Timer { uncounted_ms, .. } => Some(*uncounted_ms),
            Verdict::Refused | Verdict::Renewed(_) | Verdict::Consented | Verdict::Remaining(_) => None,
        });
        uncounted.min().unwrap_or(0)
    }

    /// Returns the milliseconds that the lease of a [`Question::Remaining`] has left: the time
    /// until the timers of a quorum have run out. A voter that has not told its time is assumed to
    /// have none left. Returns `None` if no voter has told its time.
    pub fn remaining_ms(&self) -> Option<u64> {
        let times = self.remaining_times(0);
        let untold = self.asked.saturating_sub(times.len());
        times.get((quorum_size(self.asked) - 1).saturating_sub(untold)).copied()
    }

    /// Whether the missing answers cannot change the remaining time, in the whole seconds that
    /// clients are told.
    fn is_remaining_time_settled(&self) -> bool {
        let longest = self.remaining_times(0).get(quorum_size(self.asked) - 1).copied();
        self.least_uncounted_ms() < 1000
            && longest.zip(self.remaining_ms()).is_some_and(|(longest, shortest)| longest / 1000 == shortest / 1000)
    }
}
