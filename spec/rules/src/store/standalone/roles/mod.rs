//! etcd's users, passwords and roles, beside a naive table of them.
//!
//! What a caller may do is judged from outside: by whether the machine refuses its requests.

mod cases;
mod naive;

pub(super) use cases::CASES;

use super::requests::{call, get, if_exists, keys, nest, put_leased, txn, write};
use super::{Check, Commands, Found, brief, raised, snapshot};
use crate::scopes::fields;
use naive::Naive;
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{
    Access, Call, Caller, Command, Delete, Error, Grant, KeyRange, Mvcc, Operation, PasswordHash, Put, Range, Read,
    Reply, Request, Required, Restore, RoleChange, Txn, Users,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Each hash begins with this, which no trace may show.
const HASH: &str = "$2a$";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    machine: Mvcc,
    naive: Naive,
    /// Each login that a node could have signed, and whether it must still count.
    logins: BTreeMap<Caller, bool>,
}

fn hash(text: &str) -> Option<PasswordHash> {
    PasswordHash::new(format!("{HASH}{text}").as_bytes())
}

fn grant(role: &str, access: Access, key: &str, end: &str) -> RoleChange {
    RoleChange::Grant(role.into(), Grant { keys: keys(key, end), access })
}

fn add_user(name: &str) -> RoleChange {
    RoleChange::AddUser(name.into(), hash(name))
}

fn give(user: &str, role: &str) -> RoleChange {
    RoleChange::GiveRole(user.into(), role.into())
}

fn certificate(name: &str) -> Caller {
    Caller::Certificate(name.into())
}

fn asks(caller: Caller, change: RoleChange, (is_open, takes_certificates): (bool, bool)) -> Command {
    let secret = if is_open { "open" } else { "closed" }.into();
    Call::new(caller, Request::Roles { change, takes_certificates, is_open, secret }).into()
}

/// A change by `root`, at a node that is open and takes no certificates.
fn by_root(change: RoleChange) -> Command {
    asks(certificate("root"), change, (true, false))
}

/// Applies `command`, which must survive a message, and change nothing if it is refused.
fn result_of(machine: &mut Mvcc, command: &Command) -> Result<Result<(), Error>, String> {
    fields::note("Command", || command);
    snapshot::travels(command, Mvcc::size(command))?;
    let before = machine.clone();
    let Reply::Returned(returned) = machine.apply(command) else { return Err("a call has no result".into()) };
    ensure!(returned.result.is_ok() || *machine == before, "a request that was not done has changed the machine");
    Ok(returned.result.clone().map(drop))
}

fn is_allowed<T>(result: &Result<T, Error>) -> bool {
    !matches!(
        result,
        Err(Error::Denied(..) | Error::LeaseOfAnotherUser(..) | Error::NoCredentials | Error::UnknownCaller)
    )
}

fn allows(machine: &Mvcc, caller: &Caller, request: Request) -> bool {
    let reply = machine.clone().apply(&Call::new(caller.clone(), request).into());
    matches!(reply, Reply::Returned(returned) if is_allowed(&returned.result))
}

impl State {
    /// Lease 1 has the keys `a` and `c`, and lease 2 has none. Then `root` makes the `changes`.
    fn after(changes: impl IntoIterator<Item = RoleChange>) -> Result<State, String> {
        let mut state = State { machine: raised(), naive: Naive::default(), logins: BTreeMap::new() };
        (1..=2).for_each(|id| drop(state.machine.apply(&call(Request::Grant { id, ttl: 5 }))));
        state.machine.apply(&txn([put_leased("a", "x", 1), put_leased("c", "x", 1)]));
        changes.into_iter().try_for_each(|change| state.apply(&by_root(change))).map(|()| state)
    }

    fn name_of(&self, caller: &Caller) -> Option<Arc<str>> {
        match caller {
            Caller::Certificate(name) => self.naive.users.contains_key(name).then(|| name.clone()),
            Caller::Login(name, _) => (self.logins.get(caller) == Some(&true)).then(|| name.clone()),
            _ => None,
        }
    }

    fn apply(&mut self, command: &Command) -> Check {
        let Command::Call(call) = command else { return Err("it is no call".into()) };
        let Request::Roles { change, takes_certificates, is_open, .. } = &call.request else {
            return Err("it changes no role".into());
        };
        same!(Mvcc::command_level(command), 3, "the level of a change of roles");
        let found = result_of(&mut self.machine, command)?;
        let administers = self.name_of(&call.caller).is_some_and(|name| self.naive.is_administrator(&name));
        if !administers && (self.naive.enforced || !is_open) {
            ensure!(!is_allowed(&found) || found == Err(Error::NoUsers), "one who is no administrator gets {found:?}");
            return Ok(());
        }
        let mut naive = self.naive.clone();
        same!(found, naive.change(change, *takes_certificates), "the result");
        if found.is_err() {
            return Ok(());
        }
        self.naive = naive;
        ensure!(!self.machine.users().secret().is_empty(), "the users have no secret");
        let logged_out = match change {
            RoleChange::AddUser(name, _) | RoleChange::SetPassword(name, _) | RoleChange::RemoveUser(name) => {
                vec![name]
            }
            RoleChange::Enforce(false) => self.naive.users.keys().collect(),
            _ => Vec::new(),
        };
        for name in logged_out {
            let is_own = |login: &Caller| matches!(login, Caller::Login(own, _) if own == name);
            self.logins.iter_mut().for_each(|(login, counts)| *counts &= !is_own(login));
            if let Some(holder) = self.machine.users().roles().holder(name) {
                let counts = self.naive.users[name].password.is_some();
                let earlier = self.logins.insert(Caller::Login(name.clone(), holder.serial), counts);
                ensure!(earlier.is_none(), "a password has the serial number of an earlier one");
            }
        }
        Ok(())
    }

    fn compare_tables(&self, before: &State) -> Check {
        let (version, record) = self.machine.permissions();
        let parsed = Users::parse(version, &record);
        same!(parsed, **self.machine.users(), "the users that the node reads");
        let found =
            parsed.roles().holders.iter().map(|it| {
                (&it.name, Vec::from_iter(&it.roles), it.password.as_ref().map(|hash| hash.reveal().to_vec()))
            });
        let wanted = self.naive.users.iter().map(|(name, it)| (name, Vec::from_iter(&it.roles), it.password.clone()));
        same!(Vec::from_iter(found), Vec::from_iter(wanted), "the holders");
        let names = Vec::from_iter(parsed.all().iter().map(|user| &user.name));
        same!((names, parsed.are_enforced()), (Vec::from_iter(self.naive.users.keys()), self.naive.enforced), "users");
        let found = parsed
            .roles()
            .roles
            .iter()
            .map(|it| (&it.name, Vec::from_iter(it.grants.iter().map(|grant| (&grant.keys, &grant.access)))));
        let wanted = self.naive.roles.iter().map(|(name, grants)| (name, Vec::from_iter(grants)));
        same!(Vec::from_iter(found), Vec::from_iter(wanted), "the roles");
        let items = Vec::from_iter(self.machine.items(None));
        let shown = format!("{items:?} {}", serde_json::to_string(&items).unwrap_or_default());
        ensure!(!shown.contains(HASH), "a log or a trace would show the hash of a password");
        snapshot::check(&before.machine, &self.machine)
    }

    /// Whether `caller` can read and write `range`, in every way that there is.
    fn compare_range(&self, caller: &Caller, range: &KeyRange) -> Check {
        let name = self.name_of(caller);
        let may = |access, range: &KeyRange| {
            !self.naive.enforced || name.as_ref().is_some_and(|name| self.naive.may(name, access, range))
        };
        let (reads, writes, machine) = (may(Access::Read, range), may(Access::Write, range), &self.machine);
        let found = [
            is_allowed(&machine.read(caller, &Read::Range(Range::of(range.clone()))).result),
            is_allowed(&machine.poll(caller, &machine.watch(range.clone(), 0), 0)),
        ];
        same!(found, [reads; 2], "whether {caller:?} can list and watch {range}");
        let delete = |previous| Operation::Delete(Delete { keys: range.clone(), previous });
        let put = |previous, lease| Operation::Put(Put { key: range.key.clone(), previous, lease, ..Put::default() });
        let mut operations =
            vec![(get(range.clone(), 0), reads), (delete(false), writes), (delete(true), reads && writes)];
        let mut requests = Vec::new();
        if let Some(key) = range.key.as_text().filter(|_| range.is_one()) {
            let holds = ["a", "c"].iter().all(|key| may(Access::Write, &keys(key, "")));
            operations.extend([(put(false, 0), writes), (put(true, 0), reads && writes)]);
            operations.extend([(put(false, 1), writes && holds), (put(false, 2), writes)]);
            requests.push((Request::Write(write(key, "v")), reads && writes));
            requests.push((Request::Txn(if_exists(key, vec![], vec![])), reads));
        }
        for (operation, wanted) in operations {
            let hidden = Txn { failure: vec![nest([operation.clone()])], ..Txn::of(Vec::new()) };
            requests.extend([(Request::Txn(Txn::of(vec![operation])), wanted), (Request::Txn(hidden), wanted)]);
        }
        for (request, wanted) in requests {
            same!(allows(machine, caller, request.clone()), wanted, "whether {caller:?} can do {}", brief(&request));
        }
        Ok(())
    }

    /// Leases, and what takes an administrator.
    fn compare_rest(&self, caller: &Caller) -> Check {
        let (name, machine) = (self.name_of(caller), &self.machine);
        let user = |is: &dyn Fn(&str) -> bool| !self.naive.enforced || name.as_deref().is_some_and(is);
        let all_keys = |access| user(&|name| ["a", "c"].iter().all(|key| self.naive.may(name, access, &keys(key, ""))));
        let (is_user, administers) = (user(&|_| true), user(&|name| self.naive.is_administrator(name)));
        for (request, wanted) in [
            (Request::Grant { id: 3, ttl: 5 }, is_user),
            (Request::Renew(vec![2, 1]), all_keys(Access::Write)),
            (Request::Revoke(1), all_keys(Access::Write)),
            (Request::Revoke(2), is_user),
            (Request::Compact(1), administers),
            (Request::Restore(Restore::Floor(1)), administers),
            (Request::SetHistory(1), administers),
        ] {
            same!(allows(machine, caller, request.clone()), wanted, "whether {caller:?} can do {}", brief(&request));
        }
        let reads = [Read::Lease { id: 1, keys: true }, Read::Lease { id: 1, keys: false }, Read::Leases];
        let found = reads.map(|read| is_allowed(&machine.read(caller, &read).result));
        same!(found, [all_keys(Access::Read), is_user, all_keys(Access::Read)], "what {caller:?} sees of leases");
        let sees = [machine.authorize(caller, &Required::Health), machine.users().authorize_status(caller)];
        same!(sees.map(|it| it.is_ok()), [administers; 2], "whether {caller:?} sees the nodes");
        for other in ["root", "u", "r"] {
            let (roles, grants) = (machine.users().roles_of(caller, other), machine.users().grants_of(caller, other));
            let holds = user(&|name| self.naive.users[name].roles.contains(other));
            let wanted = [administers || name.as_deref() == Some(other), administers || holds];
            same!([is_allowed(&roles), is_allowed(&grants)], wanted, "whether {caller:?} sees user and role {other}");
            let counts =
                [self.naive.users.get(other).map(|it| it.roles.len()), self.naive.roles.get(other).map(BTreeMap::len)];
            let wanted = [0, 1].map(|at| counts[at].filter(|_| wanted[at]));
            same!(
                [roles.ok().map(<[_]>::len), grants.ok().map(<[_]>::len)],
                wanted,
                "the size of user and role {other}"
            );
        }
        Ok(())
    }
}

fn start(story: &str, changes: impl IntoIterator<Item = RoleChange>) -> (Vec<String>, Result<State, String>) {
    (vec![story.into()], State::after(changes))
}

/// `root` and `u`, who has the roles `r` and `s`. Permissions are enforced.
fn enforced() -> Vec<RoleChange> {
    let roles = ["r", "s"].into_iter().flat_map(|role| [RoleChange::AddRole(role.into()), give("u", role)]);
    let users = [add_user("root"), give("root", "root"), add_user("u"), RoleChange::Enforce(true)];
    users.into_iter().chain(roles).collect()
}

/// Every change of users and roles, and what each login and each certificate may do after it.
pub(super) fn changes() -> Found {
    use RoleChange::{AddRole, AddUser, Enforce, RemoveRole, RemoveUser, Revoke, SetPassword, TakeRole};
    let steps = [
        [add_user("root"), add_user("u"), AddUser("u".into(), None), RemoveUser("u".into())],
        [RemoveUser("root".into()), give("root", "root"), give("u", "root"), give("u", "r")],
        [TakeRole("u".into(), "r".into()), TakeRole("root".into(), "root".into()), Enforce(true), Enforce(false)],
        [
            AddRole("r".into()),
            RemoveRole("r".into()),
            SetPassword("u".into(), hash("new")),
            SetPassword("root".into(), None),
        ],
    ];
    let of_grants = [grant("r", Access::ReadWrite, "a", "d"), Revoke("r".into(), keys("a", "d"))];
    let last = [
        [add_user(""), AddRole("".into()), AddRole("root".into()), RemoveRole("root".into())],
        [
            grant("r", Access::Read, "", "b"),
            grant("r", Access::Read, "b", "b"),
            grant("t", Access::Read, "b", ""),
            give("t", "t"),
        ],
        [
            Revoke("r".into(), keys("a", "")),
            Revoke("t".into(), keys("b", "d")),
            TakeRole("u".into(), "root".into()),
            give("root", "r"),
        ],
    ];
    let callers = [Caller::Anonymous, certificate("root"), certificate("u"), Caller::Login("root".into(), 2)];
    let others = callers.into_iter().chain([Caller::Login("u".into(), u64::MAX)]).flat_map(|caller| {
        let changes = [(give("u", "root"), false), (SetPassword("root".into(), None), true)];
        changes.into_iter().flat_map(move |(change, takes)| {
            [true, false].map(|open| asks(caller.clone(), change.clone(), (open, takes)))
        })
    });
    let commands = Commands {
        steps: steps.into_iter().flatten().chain(of_grants).map(by_root).collect(),
        depth: 3,
        last: last.into_iter().flatten().map(by_root).chain(others).collect(),
    };
    let starts =
        vec![start("there are no users", []), start("root and u are users, and permissions are enforced", enforced())];
    commands.search(starts, State::apply, |before, state| {
        state.compare_tables(before)?;
        for caller in state.logins.keys().chain(&[Caller::Anonymous, certificate("u")]) {
            state.compare_range(caller, &keys("a", "c"))?;
            state.compare_rest(caller)?;
        }
        Ok(())
    })
}

/// Every few grants in two roles of one user, and every request for every range.
pub(super) fn grants() -> Found {
    use Access::{Read, ReadWrite, Write};
    let steps = [
        [
            grant("r", ReadWrite, "a", ""),
            grant("r", Read, "a", "b"),
            grant("r", Write, "a", "b"),
            grant("r", ReadWrite, "a", "d"),
        ],
        [
            grant("s", ReadWrite, "a\0", "c"),
            grant("s", Read, "b", "c"),
            grant("s", Write, "b", ""),
            grant("s", Write, "c", "\0"),
        ],
        [
            grant("r", ReadWrite, "b\0", "d"),
            grant("r", Read, "c", ""),
            grant("s", Read, "\0", "b"),
            grant("s", Write, "\0", "\0"),
        ],
    ];
    let commands = Commands { steps: steps.into_iter().flatten().map(by_root).collect(), depth: 3, last: Vec::new() };
    commands.search(vec![start("u has the roles r and s", enforced())], State::apply, |before, state| {
        state.compare_tables(before)?;
        for key in ["\0", "a", "b", "c"] {
            for end in ["", "\0", "b", "c", "d"] {
                state.compare_range(&certificate("u"), &keys(key, end))?;
            }
        }
        state.compare_rest(&certificate("u"))
    })
}
