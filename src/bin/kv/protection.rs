//! Keeps a restore or an import from turning protected data into open data.

use super::restore::fetch_users;
use super::status::{query_every_node, query_in_parallel};
use paxos::backup::Head;
use paxos::backup::format2::Users;
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use serde_json::{Value, json};

/// How the data was protected at its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    /// Everybody could read the data, or its source does not say.
    None,
    /// Users protected the data, and are restored after it.
    Restored,
    /// Users or certificates protected the data, and are not restored with it.
    Lost,
}

impl Protection {
    /// Returns the protection that a backup describes. Format 1 has no `users`.
    pub(super) fn of_backup(head: &Head, users: Option<Users>) -> Protection {
        match users {
            _ if head.protected => Protection::Lost,
            None | Some(Users::None | Users::Prepared) => Protection::None,
            Some(Users::Enforced) => Protection::Restored,
            Some(_) => Protection::Lost,
        }
    }

    /// Fails if strangers could read the data in the cluster of `client`.
    pub(super) fn check_target(self, client: &Client) -> Result<(), Failure> {
        if self == Protection::None {
            return Ok(());
        }
        // A refusal shows that the cluster checks its callers.
        let users = match fetch_users(client) {
            Err(Failure::Usage(_)) => return Ok(()),
            Ok(users) if users["needs_rights"] == true => return Ok(()),
            users => users?,
        };
        // A cluster that has users of its own may refuse those of the backup, after it has the keys.
        let protection = if users["users"] == json!([]) { self } else { Protection::Lost };
        let nodes = query_every_node(client);
        let mut is_kept = true;
        for (node, vitals) in nodes.iter().zip(query_in_parallel(&nodes, |node| node.fetch_vitals(client))) {
            is_kept &= protection.is_kept_by(&vitals.map_err(|why| {
                Failure::Refused(format!(
                    "nothing was written: the data was protected, and {} does not say whether it serves clients \
                     without credentials: {why}. Start that node, or add --open",
                    node.address_cell()
                ))
            })?);
        }
        if is_kept {
            return Ok(());
        }
        let why = match protection {
            Protection::Restored => {
                "the backup's users are restored last, and until then other hosts could read its keys"
            }
            _ => "the data was protected, and everybody could read it",
        };
        Err(Failure::Refused(format!(
            "nothing was written: {why} in this cluster. First turn on users, with `node token` or \
             `etcdctl auth enable`. Or add --open, to accept that"
        )))
    }

    /// Whether a node that reports `vitals` keeps strangers away without enforcing permissions.
    fn is_kept_by(self, vitals: &Value) -> bool {
        let is_local_for_now = self == Protection::Restored && vitals["exposed"] == false;
        vitals["closed"] == true || vitals["demands_certificates"] == true || is_local_for_now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_on_loopback_may_be_open_only_until_the_users_are_restored() {
        let kept = |vitals: Value| [Protection::Restored, Protection::Lost].map(|it| it.is_kept_by(&vitals));
        assert_eq!(kept(json!({"exposed": false})), [true, false]);
        assert_eq!(kept(json!({"exposed": true})), [false, false]);
        assert_eq!(kept(json!({"exposed": true, "closed": true})), [true, true]);
        assert_eq!(kept(json!({"exposed": true, "demands_certificates": true})), [true, true]);
        assert_eq!(kept(Value::Null), [false, false]);
    }
}
