//! `/users`: who may do what.

use super::errors::ErrorCode;
use super::request::{HttpRequest, decode};
use super::response::{Handled, json_of};
use crate::service::{Progress, Service, SetUser, Token};
use paxos_runtime::machine::users::{Permission, User};
use paxos_runtime::util::strict_json::Object;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum TokenName {
    #[default]
    Keep,
    New,
    None,
}

/// The body of a `PUT /users/{name}`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    rights: Vec<Permission>,
    #[serde(default)]
    token: TokenName,
}

fn to_json(name: &str, user: &User) -> Value {
    json!({"user": name, "rights": user.rights, "has_token": user.token.is_some()})
}

/// `GET /users`: all users with their permissions, and never a token.
pub(super) async fn list(service: &Service, request: &HttpRequest, _: &str) -> Handled {
    request.allow_parameters(&[])?;
    let users = service.users(&request.context()).await?;
    let list: Vec<Value> = users.iter().map(|(name, user)| to_json(name, user)).collect();
    Ok(json_of(200, &json!({"needs_rights": !list.is_empty(), "users": list})))
}

/// `PUT /users/{name}`: adds or changes a user. A new token is shown once.
pub(super) async fn set(service: &Service, request: &HttpRequest, name: &str) -> Handled {
    request.allow_parameters(&[])?;
    let name = decode(name, ErrorCode::BadParameter, "the name")?;
    let Object(Wanted { rights, token }) =
        request.json(r#"{"rights": ["read:orders/"]}, perhaps with "token": "new" or "none""#)?;
    let token = match token {
        TokenName::Keep => Token::Keep,
        TokenName::New => Token::New,
        TokenName::None => Token::None,
    };
    let SetUser { user, token, progress } = service.set_user(&request.context(), &name, &rights, token).await?;
    let mut answer = to_json(&name, &user);
    let Some(token) = token else { return Ok(json_of(200, &answer)) };
    match progress {
        Progress::Done => {}
        Progress::Pending => answer["pending"] = true.into(),
        Progress::Unknown(error) => {
            let (code, why) =
                (ErrorCode::OutcomeUnknown, format!("{error}. If the change is made, the token is {token}"));
            return Ok(json_of(code.status(), &json!({"error": why, "code": code.name(), "token": token})));
        }
    }
    answer["token"] = token.into();
    Ok(json_of(200, &answer))
}

/// `DELETE /users/{name}`.
pub(super) async fn remove(service: &Service, request: &HttpRequest, name: &str) -> Handled {
    request.allow_parameters(&[])?;
    let name = decode(name, ErrorCode::BadParameter, "the name")?;
    service.remove_user(&request.context(), &name).await?;
    Ok(json_of(200, &json!({"user": name, "removed": true})))
}

/// `DELETE /users`.
pub(super) async fn remove_all(service: &Service, request: &HttpRequest, _: &str) -> Handled {
    request.allow_parameters(&[])?;
    service.remove_all_users(&request.context()).await?;
    Ok(json_of(200, &json!({"needs_rights": false})))
}
