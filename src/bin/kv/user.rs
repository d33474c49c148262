//! `kv user`: lists and changes users, their tokens and their permissions.

use super::cli::UserSubcommand;
use super::output;
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, encode};
use paxos_store::Permission;
use serde_json::{Value, json};

fn is_users_response(body: &Value) -> bool {
    body["users"].is_array()
}

fn is_user_response(body: &Value) -> bool {
    body["user"].is_string()
}

fn reports_auth_disabled(body: &Value) -> bool {
    body["needs_rights"] == false
}

pub(crate) fn run(client: &Client, task: UserSubcommand) -> Result<(), Failure> {
    let answer = match task {
        UserSubcommand::List => return print_users(client),
        UserSubcommand::Set { name, rights: permissions, certificate_only } => {
            permissions.iter().try_for_each(|permission| validate_permission(permission))?;
            let token = if certificate_only { "none" } else { "keep" };
            put_user(client, &name, &json!({"rights": permissions, "token": token}))?
        }
        UserSubcommand::Token { name, add: true, .. } => put_user(client, &name, &json!({"token": "add"}))?,
        UserSubcommand::Token { name, drop_old: true, .. } => put_user(client, &name, &json!({"token": "drop_old"}))?,
        UserSubcommand::Token { name, .. } => replace_token(client, &name)?,
        UserSubcommand::Enforce { off } => {
            let mut request = client.request("PUT", "/users", |body| body["needs_rights"].is_boolean());
            request.body = json!({"enforce": !off}).to_string();
            client.once(request)?
        }
        UserSubcommand::Remove { name } => {
            client.once(client.request("DELETE", &format!("/users/{}", encode(&name)), is_user_response))?
        }
        UserSubcommand::RemoveAll => client.once(client.request("DELETE", "/users", reports_auth_disabled))?,
    };
    output::print(&answer.to_string())?;
    Ok(())
}

/// Rejects an argument with several permissions, such as `read:a,write:b`, which a node would read
/// as one permission with the prefix `a,write:b`. Splitting the argument would be unsafe: if a
/// script takes a prefix from untrusted input, the prefix `a,admin` would grant `admin`.
fn validate_permission(permission: &str) -> Result<(), Failure> {
    let is_permission = |text: &str| text.parse::<Permission>().is_ok();
    if permission.split(|it: char| it == ',' || it == ';' || it.is_whitespace()).skip(1).any(is_permission) {
        let why = format!("{permission:?} has several permissions: give each as a separate argument, without commas");
        return Err(Failure::Usage(why));
    }
    let prefix = permission.split_once(':').map_or("", |(_, prefix)| prefix);
    let looks_like_mistake =
        prefix.trim() != prefix || prefix.contains(|it: char| it == ',' || it == '*' || it.is_control());
    if is_permission(permission) && looks_like_mistake {
        let literal = "a comma, a * or white space is taken literally, as part of the prefix";
        output::print_to_stderr(&format!(
            "warning: {permission:?} grants access to a single key prefix, in which {literal}"
        ));
    }
    Ok(())
}

/// Replaces a user's token. The request omits the user's permissions, so that it cannot undo a
/// concurrent change to them.
fn replace_token(client: &Client, name: &str) -> Result<Value, Failure> {
    let users = client.read(client.request("GET", "/users", is_users_response))?;
    if !users["users"].as_array().into_iter().flatten().any(|user| user["user"] == name) {
        return Err(Failure::Usage(format!("there is no user {name:?}")));
    }
    put_user(client, name, &json!({"token": "new"}))
}

fn put_user(client: &Client, name: &str, body: &Value) -> Result<Value, Failure> {
    let mut request = client.request("PUT", &format!("/users/{}", encode(name)), is_user_response);
    request.body = body.to_string();
    // Do not retry: a second request would create another token, and revoke the token in the first
    // answer.
    client.once(request)
}

/// Prints a line for each user.
fn print_users(client: &Client) -> Result<(), Failure> {
    let answer = client.read(client.request("GET", "/users", is_users_response))?;
    if answer["needs_rights"] == false {
        output::print_to_stderr(if answer["users"] == json!([]) {
            "there are no users, so authentication is off: every client that a node lets in may do everything"
        } else {
            "permissions are not enforced: every client that a node lets in may read and write. Run `kv user enforce` to enforce them"
        });
    }
    let mut rows = vec![["user", "token", "rights"].map(str::to_owned).to_vec()];
    for user in answer["users"].as_array().into_iter().flatten() {
        let permissions: Vec<&str> =
            user["rights"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let token = match (user["has_token"] == true, user["tokens"] == 2) {
            (_, true) => "two",
            (true, false) => "yes",
            (false, false) => "no",
        };
        rows.push(vec![user["user"].as_str().unwrap_or_default().into(), token.into(), permissions.join(" ")]);
    }
    output::print_lines(output::format_table(&rows).iter().map(String::as_str))
}
