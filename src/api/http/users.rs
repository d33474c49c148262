//! `/users` and `/whoami`: manages users, their permissions and their tokens.

use super::errors::{ErrorCode, HttpError};
use super::request::{HttpRequest, percent_decode_strict};
use super::response::{HandlerResult, json_response};
use crate::service::{Required, Service, TokenAction, UserChangeOutcome, UserUpdateResult};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_runtime::util::strict_json::{Object, present};
use paxos_store::{Account, Grant, KeyAccessKind, Permission};
use serde::Deserialize;
use serde_json::{Value, json};

/// The field `token` of a `PUT /users/{name}`: what to do with the user's tokens. See
/// [`TokenAction`].
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RequestedTokenAction {
    #[default]
    Keep,
    New,
    Add,
    DropOld,
    None,
}

/// The body of a `PUT /users/{name}`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SetUserBody {
    #[serde(rename = "rights", default, deserialize_with = "present")]
    permissions: Option<Vec<Permission>>,
    #[serde(default)]
    token: RequestedTokenAction,
}

/// The body of a `PUT /users`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct EnforcementBody {
    enforce: bool,
}

fn account_to_json(Account { name, permissions, tokens }: &Account) -> Value {
    json!({"user": name, "rights": permissions, "has_token": !tokens.is_empty()})
}

/// `GET /users`: lists all users with their permissions. Tokens are never included.
pub(super) async fn list(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let users = service.users.users(&request.context()).await?;
    let listed = |account: &Account| {
        let mut listed = account_to_json(account);
        if account.tokens.len() > 1 {
            listed["tokens"] = account.tokens.len().into();
        }
        if let Some(holder) = users.roles().holder(&account.name) {
            listed["roles"] = json!(holder.roles);
            listed["has_password"] = holder.password.is_some().into();
        }
        listed
    };
    let list: Vec<Value> = users.all().iter().map(|user| listed(user)).collect();
    Ok(json_response(200, &json!({"needs_rights": users.are_enforced(), "users": list})))
}

/// `GET /whoami`: returns the caller's name, permissions and roles.
pub(super) async fn whoami(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let context = request.context();
    let users = service.users.local_users(&context, &Required::User).await?;
    let caller = context.caller.to_store_caller();
    let (name, permissions) = users.identify(&caller).ok().unzip();
    let holder = users.user_of(&caller).and_then(|user| users.roles().holder(&user.name));
    let roles = holder.map_or(&[][..], |holder| &holder.roles);
    let grants = roles.iter().filter_map(|name| users.roles().role(name)).flat_map(|role| &role.grants);
    let grant_to_json = |Grant { keys, access }: &Grant| {
        json!({
            "key_base64": STANDARD.encode(&*keys.key), "end_base64": STANDARD.encode(&*keys.end),
            "read": *access != KeyAccessKind::Write, "write": *access != KeyAccessKind::Read,
        })
    };
    let body = json!({
        "user": name, "needs_rights": users.are_enforced(), "rights": permissions.unwrap_or_default(),
        "roles": roles, "grants": grants.map(grant_to_json).collect::<Vec<_>>(),
    });
    Ok(json_response(200, &body))
}

/// `PUT /users`: turns the enforcement of permissions on or off.
pub(super) async fn set_enforcement(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let Object(EnforcementBody { enforce }) = request.parse_json(r#"{"enforce": true} or {"enforce": false}"#)?;
    service.users.set_permissions_enforced(&request.context(), enforce).await?;
    Ok(json_response(200, &json!({"needs_rights": enforce})))
}

/// `PUT /users/{name}`: adds or changes a user. A new token appears only in this response.
pub(super) async fn add_or_update(service: &Service, request: &HttpRequest, name: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let name = percent_decode_strict(name, ErrorCode::BadParameter, "the name")?;
    let expected_shape = r#"{"rights": ["read:orders/"]}, optionally with "token": "new", "none", "add" or "drop_old""#;
    let Object(SetUserBody { permissions, token }) = request.parse_json(expected_shape)?;
    if permissions.is_none()
        && !matches!(token, RequestedTokenAction::New | RequestedTokenAction::Add | RequestedTokenAction::DropOld)
    {
        return Err(HttpError::new(
            ErrorCode::BadBody,
            format!("the body must be {expected_shape}: missing field `rights`"),
        ));
    }
    let token = match token {
        RequestedTokenAction::Keep => TokenAction::Keep,
        RequestedTokenAction::New => TokenAction::New,
        RequestedTokenAction::Add => TokenAction::Add,
        RequestedTokenAction::DropOld => TokenAction::DropOld,
        RequestedTokenAction::None => TokenAction::None,
    };
    let UserUpdateResult { account, token, progress } =
        service.users.set_user(&request.context(), &name, permissions, token).await?;
    let mut answer = account.as_ref().map_or_else(|| json!({"user": name}), account_to_json);
    let Some(token) = token else { return Ok(json_response(200, &answer)) };
    match progress {
        UserChangeOutcome::Done => {}
        UserChangeOutcome::Unknown(error) => {
            let code = ErrorCode::OutcomeUnknown;
            let why = format!("{error}. If the change to the user takes effect after all, the token is {token}");
            return Ok(json_response(code.status(), &json!({"error": why, "code": code.name(), "token": token})));
        }
    }
    answer["token"] = token.into();
    Ok(json_response(200, &answer))
}

/// `DELETE /users/{name}`: removes a user.
pub(super) async fn remove(service: &Service, request: &HttpRequest, name: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let name = percent_decode_strict(name, ErrorCode::BadParameter, "the name")?;
    service.users.remove_user(&request.context(), &name).await?;
    Ok(json_response(200, &json!({"user": name, "removed": true})))
}

/// `DELETE /users`: removes all users, which turns access control off.
pub(super) async fn remove_all(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    service.users.remove_all_users(&request.context()).await?;
    Ok(json_response(200, &json!({"needs_rights": false})))
}
