//! `/users`: who may do what.

use super::errors::{ErrorCode, HttpError};
use super::request::{HttpRequest, decode};
use super::response::{HttpResponse, json_of};
use super::rights::Touched;
use super::service::Service;
use paxos_runtime::machine::users::{Permission, User, Users, hash, new_token};
use paxos_runtime::util::strict_json::Object;
use serde::Deserialize;
use serde_json::{Value, json};

/// What a user gets: the token as it is, a new one, or none any more.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Token {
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
    token: Token,
}

fn told(name: &str, user: &User) -> Value {
    json!({"user": name, "rights": user.rights, "has_token": user.token.is_some()})
}

/// Rights begin with a first administrator. Through HTTP anybody could become that.
fn must_exist(users: &Users) -> Result<(), HttpError> {
    let message = "there are no users, so everybody may do everything. `node token` makes the first one";
    if users.are_enforced() { Ok(()) } else { Err(HttpError::new(ErrorCode::Forbidden, message)) }
}

fn bad(why: String) -> HttpError {
    HttpError::new(ErrorCode::BadBody, why)
}

fn name_of(encoded: &str) -> Result<String, HttpError> {
    decode(encoded, ErrorCode::BadParameter, "the name")
}

impl Service {
    /// `GET /users`: all users with their rights, and never a token.
    pub(super) async fn users(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let (users, entry) = self.read_users(request).await?;
        self.admit_by(request, &entry.val, Touched::Cluster)?;
        let list: Vec<Value> = users.users.iter().map(|(name, user)| told(name, user)).collect();
        Ok(json_of(200, &json!({"needs_rights": users.are_enforced(), "users": list})))
    }

    /// `PUT /users/{name}`: adds or changes a user. A new one gets a token, which is shown once.
    pub(super) async fn set_user(&self, request: &HttpRequest, name: &str) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let name = name_of(name)?;
        let Object(Wanted { rights, token }) =
            request.json(r#"{"rights": ["read:orders/"]}, perhaps with "token": "new" or "none""#)?;
        let new = new_token();
        let answer = self.change_users(request, |users| {
            must_exist(users)?;
            let before = users.users.get(&name);
            let gets_token = token == Token::New || before.is_none() && token == Token::Keep;
            let hash = match token {
                _ if gets_token => Some(hash(&new)),
                Token::Keep | Token::New => before.and_then(|user| user.token.clone()),
                Token::None => None,
            };
            let user = User { rights: rights.clone(), token: hash };
            let mut answer = told(&name, &user);
            if gets_token {
                answer["token"] = new.as_str().into();
            }
            users.set(&name, user).map_err(bad)?;
            Ok(answer)
        });
        Ok(json_of(200, &answer.await?))
    }

    /// `DELETE /users/{name}`: removes a user, whose token is void then.
    pub(super) async fn remove_user(&self, request: &HttpRequest, name: &str) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let name = name_of(name)?;
        let removed = self.change_users(request, |users| {
            must_exist(users)?;
            let no_such = || HttpError::new(ErrorCode::NotFound, format!("there is no user {name:?}"));
            users.users.remove(&name).ok_or_else(no_such)?;
            users.must_have_admin().map_err(bad)
        });
        removed.await?;
        Ok(json_of(200, &json!({"user": name, "removed": true})))
    }

    /// `DELETE /users`: removes all users. Then nobody needs rights any more.
    pub(super) async fn end_rights(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let ended = self.change_users(request, |users| {
            must_exist(users)?;
            // First tokens stay known, so that none of them counts again.
            users.users.clear();
            Ok(())
        });
        ended.await?;
        Ok(json_of(200, &json!({"needs_rights": false})))
    }
}
