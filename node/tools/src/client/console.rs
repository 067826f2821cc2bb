//! Calls the console's endpoints for diagnosis. They and their login need no leader.

use super::{ANSWER_LIMIT, Client, root_cause, unversioned::connect};
use http::{Request, StatusCode, header};
use quorate_node::{client::AUTH_NOT_ENABLED, net::page};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};
use tokio::time::timeout;

#[derive(Debug)]
pub struct Console {
    client: Client,
    /// By address, because a token is valid only at the member that has issued it.
    tokens: RefCell<BTreeMap<String, String>>,
    /// The place of the member that has answered last.
    preferred: Cell<usize>,
}

#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    #[error("{0}")]
    Unreachable(String),
    /// The member is etcd, or its console is off.
    #[error("{0}")]
    NotServed(String),
    #[error("{0}")]
    Rejected(String),
}

impl Console {
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), tokens: RefCell::default(), preferred: Cell::new(0) }
    }

    /// Tries each member once, until one serves or rejects the request.
    pub async fn ask<T: DeserializeOwned>(&self, endpoint: &str, body: &Value) -> Result<T, ConsoleError> {
        let members = self.client.members();
        let mut failures = Vec::new();
        let mut not_served = None;
        let in_turn = members.iter().enumerate().cycle().skip(self.preferred.get());
        for (at, (address, _)) in in_turn.take(members.len()) {
            match self.ask_member(address, endpoint, body).await {
                Err(ConsoleError::Unreachable(failure)) => failures.push(failure),
                Err(error @ ConsoleError::NotServed(_)) => not_served = Some(error),
                answer => {
                    self.preferred.set(at);
                    return answer;
                }
            }
        }
        let next_step = "check --endpoints. If a member has --listen-client-http-urls, use that URL";
        let failures = failures.join("; ");
        Err(not_served.unwrap_or_else(|| ConsoleError::Unreachable(format!("{failures}; {next_step}"))))
    }

    pub async fn ask_member<T: DeserializeOwned>(
        &self,
        address: &str,
        endpoint: &str,
        body: &Value,
    ) -> Result<T, ConsoleError> {
        let mut response = self.post(address, endpoint, body).await?;
        if [StatusCode::BAD_REQUEST, StatusCode::UNAUTHORIZED].contains(&response.0)
            && self.log_in(address).await?
        {
            response = self.post(address, endpoint, body).await?;
        }
        parse(address, response)
    }

    /// Returns whether there is a new token.
    async fn log_in(&self, address: &str) -> Result<bool, ConsoleError> {
        let login = match self.client.credentials() {
            Some(login) => json!({ "name": login.name, "password": login.password }),
            None if self.client.settings().cert.is_empty() => return Ok(false),
            None => json!({}),
        };
        let response = self.post(address, "login", &login).await?;
        if response.1.contains(AUTH_NOT_ENABLED) {
            return Ok(false);
        }
        let granted: Value = parse(address, response)?;
        self.tokens.borrow_mut().insert(address.into(), granted["token"].as_str().unwrap_or_default().into());
        Ok(true)
    }

    async fn post(
        &self,
        address: &str,
        endpoint: &str,
        body: &Value,
    ) -> Result<(StatusCode, String), ConsoleError> {
        let request = |host: &str| {
            let mut request = Request::post(format!("/console/api/{endpoint}")).header(header::HOST, host);
            if let Some(token) =
                self.tokens.borrow().get(address).or(self.client.connection.auth_jwt_token.as_ref())
            {
                request = request.header(header::AUTHORIZATION, token.as_str());
            }
            request.body(body.to_string())
        };
        let exchange = async {
            let (stream, host) = connect(self.client.settings(), address).await?;
            let response = page::send(stream, request(&host)?).await?;
            if response.status() != StatusCode::MISDIRECTED_REQUEST {
                return anyhow::Ok(response);
            }
            // To protect browsers, a member rejects names that it does not know, such as that of a load balancer.
            let (stream, _) = connect(self.client.settings(), address).await?;
            Ok(page::send(stream, request("localhost")?).await?)
        };
        let limit = self.client.connection.command_timeout.unwrap_or(ANSWER_LIMIT);
        let failure = match timeout(limit, Box::pin(exchange)).await {
            Ok(Ok(response)) => return Ok((response.status(), response.into_body())),
            Ok(Err(error)) => root_cause(&*error),
            Err(_) => format!("no answer within {limit:?}"),
        };
        Err(ConsoleError::Unreachable(format!("cannot reach {address}: {failure}")))
    }
}

fn parse<T: DeserializeOwned>(
    address: &str,
    (status, text): (StatusCode, String),
) -> Result<T, ConsoleError> {
    if status.is_success() {
        return serde_json::from_str(&text).map_err(|error| {
            ConsoleError::NotServed(format!("cannot read the response of {address}: {error}"))
        });
    }
    let error: Value = serde_json::from_str(&text).unwrap_or_default();
    let message = error["message"].as_str().unwrap_or(text.trim());
    let rejected = |next_step: &str| ConsoleError::Rejected(format!("{address}: {message}{next_step}"));
    Err(match status.as_u16() {
        404 => ConsoleError::NotServed(format!(
            "{address} does not serve the console: this command needs a member of Quorate without \
             --console=false and --enable-grpc-gateway=false"
        )),
        502..=504 => ConsoleError::Unreachable(format!("cannot reach {address}: status {status}")),
        403 => rejected("; use a --user with the role root"),
        _ if message.ends_with("user name is empty") => rejected("; log in with --user"),
        _ => rejected(""),
    })
}
