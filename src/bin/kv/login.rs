//! Logs in with the user and the password in the environment, through etcd's JSON gateway.

use super::output::ErrorExit;
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, Endpoint, Request};
use paxos_runtime::util::text_file;
use serde_json::{Value, json};
use std::env::{self, VarError};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// The environment variable that holds the name of the user to log in as.
const USER_VARIABLE: &str = "PAXOS_USER";
const PASSWORD_VARIABLE: &str = "PAXOS_PASSWORD";
/// How long to wait for one endpoint's answer before also trying the next endpoint. The wait is
/// long because a node checks a password slowly.
const LOGIN_NEXT_ENDPOINT_DELAY: Duration = Duration::from_secs(1);
const LOGIN_RESPONSE_BYTES_MAX: u64 = 64 << 10;
/// The gRPC status code with which a login fails if the password is wrong.
const GRPC_INVALID_ARGUMENT: u64 = 3;
/// The gRPC status code with which a login fails if authentication is disabled.
const GRPC_FAILED_PRECONDITION: u64 = 9;

pub(crate) struct PasswordCredentials {
    user: String,
    password: String,
}

fn read_environment_variable(name: &str) -> Result<Option<String>, String> {
    match env::var(name) {
        Ok(text) => Ok(Some(text)),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(format!("the environment variable {name} is not UTF-8")),
    }
}

impl PasswordCredentials {
    pub(crate) fn from_environment() -> Result<Option<PasswordCredentials>, String> {
        let user = read_environment_variable(USER_VARIABLE)?.filter(|user| !user.is_empty());
        match (user, read_environment_variable(PASSWORD_VARIABLE)?) {
            (Some(user), Some(text)) => {
                let password = text_file::secret(&text).map_err(|why| format!("{PASSWORD_VARIABLE}: {why}"))?;
                Ok(Some(PasswordCredentials { user, password: password.into() }))
            }
            (Some(_), None) => Err(format!("{USER_VARIABLE} is set, but {PASSWORD_VARIABLE} is not")),
            (None, Some(password)) if !password.is_empty() => {
                Err(format!("{PASSWORD_VARIABLE} is set, but {USER_VARIABLE} is not"))
            }
            (None, _) => Ok(None),
        }
    }

    /// Logs in, and returns the token, or `None` if authentication is disabled. Tries the endpoints
    /// until one accepts or rejects the password.
    pub(crate) fn log_in(&self, client: &Client) -> Result<Option<String>, Failure> {
        let (sender, answers) = mpsc::channel();
        let mut sender = Some(sender);
        let mut endpoints = client.endpoints.iter().cloned();
        let mut causes = Vec::new();
        loop {
            if let (Some(endpoint), Some(sender)) = (endpoints.next(), sender.clone()) {
                let request = self.authentication_request(client);
                // The thread is detached, so that a node that hangs does not delay the command.
                thread::spawn(move || sender.send(authenticate(&endpoint, &request)));
            } else {
                // All endpoints have been tried. Drop this sender, so that the channel closes when
                // the last attempt ends.
                sender = None;
            }
            match answers.recv_timeout(LOGIN_NEXT_ENDPOINT_DELAY) {
                Ok(LoginOutcome::Accepted(token)) => return Ok(token),
                Ok(LoginOutcome::WrongPassword) => return Err(Failure::Usage(self.wrong_password_message())),
                Ok(LoginOutcome::Undecided(why)) => causes.push(why),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let why = format!("cannot log in as {}: {}. A login needs a quorum", self.user, causes.join("; "));
                    return Err(Failure::Refused(why));
                }
            }
        }
    }

    fn authentication_request(&self, client: &Client) -> Request {
        let mut request = client.request("POST", "/v3/auth/authenticate", |_| true);
        request.headers.push(("content-type", "application/json".into()));
        request.body = json!({"name": self.user, "password": self.password}).to_string();
        request
    }

    fn wrong_password_message(&self) -> String {
        format!("cannot log in as {}: {USER_VARIABLE} or {PASSWORD_VARIABLE} is wrong", self.user)
    }
}

/// The result of a login at one endpoint.
enum LoginOutcome {
    Accepted(Option<String>),
    WrongPassword,
    /// The endpoint gave no definite answer, but another endpoint may.
    Undecided(String),
}

fn authenticate(endpoint: &Endpoint, request: &Request) -> LoginOutcome {
    let undecided = |why: &str| LoginOutcome::Undecided(format!("{}: {why}", endpoint.address));
    let (status, body) = match endpoint.fetch(request, LOGIN_RESPONSE_BYTES_MAX) {
        Ok(answer) => answer,
        Err(failure) => return undecided(&ErrorExit::from(failure).why.unwrap_or_default()),
    };
    let answer: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    if let (200, Some(token)) = (status, answer["token"].as_str()) {
        return LoginOutcome::Accepted(Some(token.to_owned()));
    }
    match (answer["code"].as_u64(), answer["error"].as_str()) {
        (Some(GRPC_INVALID_ARGUMENT), Some(why)) if why.contains("authentication failed") => {
            LoginOutcome::WrongPassword
        }
        (Some(GRPC_FAILED_PRECONDITION), Some(why)) if why.contains("not enabled") => LoginOutcome::Accepted(None),
        _ if status == 404 => undecided("this port has no JSON gateway, which a login needs (--enable-grpc-gateway)"),
        (_, Some(why)) => undecided(why),
        (_, None) => undecided(&format!(
            "the server answered the login with HTTP status {status}, and seems not to be a node of this key-value \
             store"
        )),
    }
}
