//! `kv lease`: grants, renews, revokes and shows leases. The keys of a lease are deleted when it
//! ends.

use super::cli::{LeaseIdArgument, LeaseSubcommand};
use super::output::{self, ErrorExit};
use paxos_client::Store;
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, to_base64};
use serde_json::{Value, json};
use std::io::{self, IsTerminal};
use std::thread;
use std::time::Duration;

/// How often `--keep-alive` checks whether the lease has ended.
const LEASE_END_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn run(store: &Store, task: LeaseSubcommand) -> Result<(), ErrorExit> {
    let id = match task {
        LeaseSubcommand::Renew { id, .. }
        | LeaseSubcommand::Revoke { id: LeaseIdArgument { id, .. } }
        | LeaseSubcommand::Show { id } => Some(id),
        LeaseSubcommand::Grant { .. } | LeaseSubcommand::List => None,
    };
    run_lease_subcommand(store, task).map_err(|exit| with_hexadecimal_hint(store.client(), id, exit))
}

fn lease_exists(client: &Client, id: i64) -> Result<bool, Failure> {
    let is_lease = |body: &Value| body["ttl"].is_i64();
    let request = client.request("GET", &format!("/leases/{id}"), is_lease);
    client.read_or_error(request, &["lease_not_found"]).map(|body| is_lease(&body))
}

/// Fails if the typed ID may name two live leases: one when read as decimal, another when read as
/// hexadecimal.
fn reject_ambiguous_id(client: &Client, decimal: i64, hexadecimal: i64) -> Result<(), ErrorExit> {
    let exact = |id: i64| format!("{}{:#x}", if id < 0 { "-" } else { "" }, id.unsigned_abs());
    let remedy =
        format!("write {} if the lease ID is decimal, or {} if it is hexadecimal", exact(decimal), exact(hexadecimal));
    let is_live = |id| {
        lease_exists(client, id).map_err(|failure| {
            let ErrorExit { status, why } = failure.into();
            ErrorExit::new(status, format!("{}. {decimal} may name two leases: {remedy}", why.unwrap_or_default()))
        })
    };
    if decimal != hexadecimal && is_live(hexadecimal)? && is_live(decimal)? {
        return Err(ErrorExit::new(
            2,
            format!("the ID {decimal} names two leases, one read as decimal and one as hexadecimal: {remedy}"),
        ));
    }
    Ok(())
}

/// Adds a hint to the usage error `exit` if no lease has the decimal ID `id`, but a lease exists
/// whose hexadecimal ID has the same digits. A user may have copied such digits from the end of a
/// lock's key, which has the lease's ID in hexadecimal, without `0x` or leading zeros.
pub(crate) fn with_hexadecimal_hint(client: &Client, id: Option<i64>, mut exit: ErrorExit) -> ErrorExit {
    if let (2, Some(id), Some(why)) = (exit.status, id, &mut exit.why)
        && let Ok(other @ 10..) = i64::from_str_radix(&id.to_string(), 16)
        && lease_exists(client, other) == Ok(true)
        && lease_exists(client, id) == Ok(false)
    {
        *why += &format!(
            ". The ID was read as decimal, but a lease exists whose hexadecimal ID has these digits. For that \
             lease, write 0x{id}"
        );
    }
    exit
}

fn run_lease_subcommand(store: &Store, task: LeaseSubcommand) -> Result<(), ErrorExit> {
    let missing = |id: i64| ErrorExit::new(2, format!("there is no lease {id}: it may have expired"));
    match task {
        LeaseSubcommand::Grant { ttl, id } => {
            let mut request = store.client().request("POST", "/leases", |body| body["lease"].is_i64());
            request.body = id.map_or(json!({"ttl": ttl}), |id| json!({"ttl": ttl, "id": id})).to_string();
            output::print_write_result(&store.client().write(request)?);
        }
        LeaseSubcommand::Renew { id, keep_alive: false } => {
            let ttl = store.renew(id)?.ok_or_else(|| missing(id))?;
            output::print_write_result(&json!({"lease": id, "ttl": ttl.as_secs()}));
        }
        LeaseSubcommand::Renew { id, keep_alive: true } => {
            let renewer = store.keep_alive(id)?.ok_or_else(|| missing(id))?;
            output::print_write_result(&json!({"lease": id, "ttl": renewer.ttl().as_secs()}));
            while !renewer.has_ended() {
                thread::park_timeout(LEASE_END_POLL_INTERVAL);
            }
            return Err(ErrorExit::new(1, format!("lease {id} has ended, or this user may not renew it any more")));
        }
        LeaseSubcommand::Revoke { id: LeaseIdArgument { id, etcdctl_id } } => {
            reject_ambiguous_id(store.client(), id, etcdctl_id.unwrap_or(id))?;
            store.revoke(id)?;
            output::print_write_result(&json!({"lease": id}));
        }
        LeaseSubcommand::Show { id } => {
            let lease = store.lease(id)?.ok_or_else(|| missing(id))?;
            let mut shown = json!({"lease": id, "ttl": lease.ttl.as_secs(), "remaining": lease.remaining.as_secs()});
            match lease.keys.iter().map(|key| str::from_utf8(key)).collect::<Result<Vec<_>, _>>() {
                Ok(keys) => shown["keys"] = keys.into(),
                Err(_) => shown["keys_base64"] = lease.keys.iter().map(|key| to_base64(key)).collect(),
            }
            output::print(&shown.to_string())?;
        }
        LeaseSubcommand::List => {
            // On a terminal, also show each ID in hexadecimal, since etcdctl reads all lease IDs as
            // hexadecimal.
            let is_terminal = io::stdout().is_terminal();
            let line = |id: i64| match (is_terminal, id < 0) {
                (false, _) => id.to_string(),
                (true, false) => format!("{id}  (for etcdctl: {id:016x})"),
                (true, true) => format!("{id}  (for etcdctl: -{:015x})", id.unsigned_abs()),
            };
            let ids: Vec<String> = store.leases()?.into_iter().map(line).collect();
            output::print_lines(ids.iter().map(String::as_str))?;
        }
    }
    Ok(())
}
