//! Compares what each caller may do and see, without sending requests.

use super::super::Check;
use super::super::requests::{HASH, keys};
use super::Reference;
use paxos_store::{Caller, ClosedAccess, ClosedFacts, Mvcc, Required, Users};

impl Reference {
    /// Compares the permissions of each user, and of each login that a node could ever have signed.
    pub(in super::super) fn compare_access(&self, machine: &Mvcc, are_users_new: bool) -> Check {
        let names = Vec::from_iter(self.users.accounts.keys().cloned().map(Caller::Certificate));
        let mut all =
            Vec::from_iter(self.leases.keys().flat_map(|id| [Required::Lease(*id), Required::ReadLease(*id)]));
        if are_users_new {
            let ranges = ["\0", "a", "b", "c"].map(|key| ["", "\0", "b", "c", "d"].map(|end| keys(key, end)));
            all.extend(
                ranges.into_iter().flatten().flat_map(|range| [Required::Read(range.clone()), Required::Write(range)]),
            );
            let (version, record) = machine.permissions();
            let users = Users::parse(version, &record);
            let logins = self.users.logins.iter().cloned();
            same!(users, **machine.users(), "the users that the node reads");
            ensure!(self.users.has_roles() || !record.contains('\n'), "no release reads these users without roles");
            for (found, own) in users.roles().holders.iter().zip(self.users.holders.values()) {
                let found = found.password.as_ref().map(|hash| hash.expose_secret());
                let wanted = own.password.as_ref().map(|hash| hash.expose_secret());
                same!(found, wanted, "the password of {} that the node reads", own.name);
            }
            let shown = format!("{:?} {}", users.roles(), serde_json::to_string(users.roles()).unwrap_or_default());
            ensure!(!shown.contains(HASH), "a log or a trace would show the hash of a password");
            let tokens =
                self.users.accounts.values().flat_map(|(user, _)| user.tokens.iter().cloned().map(Caller::Token));
            let others = logins.map(|(name, serial)| Caller::Login(name, serial)).chain(tokens);
            let strangers = [Caller::Anonymous, Caller::Node, Caller::InitialMember, Caller::Token("made up".into())];
            for caller in others.chain(strangers).chain(names.clone()) {
                self.compare_visibility(&users, &caller)?;
            }
        }
        for (caller, required) in names.iter().flat_map(|caller| all.iter().map(move |required| (caller, required))) {
            let wanted = self.authorize(caller, std::slice::from_ref(required)).is_ok();
            same!(machine.authorize(caller, required).is_ok(), wanted, "whether {caller:?} is allowed {required:?}");
        }
        Ok(())
    }

    fn compare_visibility(&self, users: &Users, caller: &Caller) -> Check {
        let table = &self.users;
        let may = |required| self.authorize(caller, &[required]).is_ok();
        let name = table.find(caller).map(|(user, _)| &*user.name);
        let administers = may(Required::Admin);
        same!(users.user_of(caller).map(|user| &*user.name), name, "who {caller:?} is");
        for required in [Required::Health, Required::WriteAny, Required::Admin] {
            same!(users.authorize(caller, &required).is_ok(), may(required.clone()), "{required:?} for {caller:?}");
        }
        let may_hash = if table.has_only_roles(caller) { administers } else { may(Required::User) };
        same!(users.authorize_data_hash_request(caller).is_ok(), may_hash, "whether {caller:?} may ask for a hash");
        for is_open in [false, true] {
            let wanted = table.is_empty() || is_open && !table.enforced || self.demand_administrator(caller).is_ok();
            same!(
                users.authorize_reading_password_hashes(caller, is_open).is_ok(),
                wanted,
                "whether {caller:?} sees the hashes"
            );
        }
        for (has_certificate, is_store_empty) in [(false, false), (false, true), (true, false), (true, true)] {
            let wanted = match caller {
                _ if has_certificate || name.is_some() => ClosedAccess::Full,
                Caller::InitialMember => ClosedAccess::Full,
                Caller::Token(_) if is_store_empty => ClosedAccess::Status,
                _ => ClosedAccess::Refused,
            };
            let facts = ClosedFacts { has_certificate, is_store_empty };
            let found = users.access_at_closed_node(caller, facts);
            same!(format!("{found:?}"), format!("{wanted:?}"), "what a closed node lets {caller:?} do");
        }
        for other in ["root", "u", "r", "s"] {
            let roles =
                table.accounts.get(other).map(|_| table.holders.get(other).map_or(&[][..], |holder| &holder.roles));
            let wanted = roles.filter(|_| administers || name == Some(other));
            same!(users.roles_of(caller, other).ok(), wanted, "what {caller:?} sees of user {other}");
            let wanted =
                table.roles.get(other).filter(|_| administers || name.is_some_and(|user| table.holds(user, other)));
            let found = users.grants_of(caller, other).ok().map(<[_]>::len);
            same!(found, wanted.map(|grants| grants.len()), "how many grants {caller:?} sees of role {other}");
        }
        Ok(())
    }
}
