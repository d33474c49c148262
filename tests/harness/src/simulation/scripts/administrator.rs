//! The administrator's script: it creates the users, repeatedly removes and restores the guest's
//! permission, and compacts.

use super::translate::{self, ROOT};
use super::{GUEST, PREFIX, ScriptState, ScriptStep};
use crate::checker::revisions::history::{Act, DenialPeriod, NEVER};
use crate::simulation::plan::{Level2Plan, MS};
use crate::simulation::{Command, Outcome, Time};
use paxos_model::mvcc::{Call, Error, FirstToken, Maintenance, Permission, Request, TokenChange, UserChange};

pub(crate) const BY_SIZE: &str = "runs that compact by size";

pub(super) struct Administrator {
    /// The setup commands, in reverse order. Each is submitted until it is answered.
    setup: Vec<Command>,
    trims: bool,
    /// Whether the last command takes the guest's permission away.
    is_removing_permission: bool,
}

fn call(request: Request) -> Command {
    Call::new(translate::root(), request).into()
}

fn change(change: UserChange) -> Command {
    call(Request::Users { change, takes_certificates: false })
}

fn permit(prefix: &str) -> Command {
    let name = translate::name(Some(GUEST));
    let permissions = Some(vec![Permission::Write(prefix.into())]);
    change(UserChange::Set { token: TokenChange::Replace(name.clone()), name, permissions })
}

impl Administrator {
    pub(super) fn new(plan: &Level2Plan) -> Administrator {
        let [number, name, hash, secret] = ["1", ROOT, ROOT, "secret"].map(Into::into);
        let first = Maintenance::FirstToken(FirstToken { node: 0, number, name, hash, secret, enforce: true });
        let history = plan.history_bytes.map(|bytes| call(Request::SetHistory(bytes)));
        Administrator {
            setup: history.into_iter().chain([permit(PREFIX), first.into()]).collect(),
            trims: plan.trims,
            is_removing_permission: false,
        }
    }

    pub(super) fn next(&mut self, state: &mut ScriptState) -> ScriptStep {
        self.is_removing_permission = false;
        if let Some(command) = self.setup.last() {
            return ScriptStep::Submit(command.clone());
        }
        match state.random.below(20) {
            0..4 => {
                if let Some(ban) = state.history.denial_periods.last_mut() {
                    ban.until = ban.until.min(state.now);
                }
                ScriptStep::Submit(permit(PREFIX))
            }
            4 | 5 => {
                self.is_removing_permission = true;
                let removal = UserChange::Remove(translate::name(Some(GUEST)));
                ScriptStep::Submit(if state.random.percent(50) { change(removal) } else { permit("elsewhere/") })
            }
            6 | 7 => ScriptStep::Ask(Act::Compact(state.recent_revision())),
            8 if self.trims => ScriptStep::Submit(Maintenance::Trim(state.recent_revision()).into()),
            9 => ScriptStep::Submit(Maintenance::Sweep.into()),
            _ => ScriptStep::Sleep(state.random.below(200 * MS)),
        }
    }

    /// Handles the answer to the last command. Returns `None` if that answer is invalid for the
    /// command.
    pub(super) fn answered(&mut self, state: &mut ScriptState, now: Time, answer: &Outcome) -> Option<()> {
        let returned = translate::returned(answer)?;
        state.revision = state.revision.max(returned.revision);
        self.setup.pop();
        if self.is_removing_permission && state.history.denial_periods.last().is_none_or(|ban| ban.until != NEVER) {
            state.history.denial_periods.push(DenialPeriod { user: GUEST, from: now, until: NEVER });
        }
        matches!(returned.result, Ok(_) | Err(Error::NoSuchUser)).then_some(())
    }
}
