//! `/v2/members` and `/v2/machines`: reads and changes the membership.

use crate::{
    api::{
        http::plain_text::{method_not_allowed, text},
        http::request_body::{Body, json_error},
        v2::{
            auth, calls,
            error_message::{ErrorMessage, respond_audited},
            response::json,
        },
    },
    api_error::ApiError,
    backend::Backend,
    proto::etcdserverpb as pb,
    service::{Call, Service},
};
use actix_web::{
    HttpRequest, HttpResponse,
    http::{Method, StatusCode, header::ContentType},
    web::{self, Payload, ServiceConfig},
};
use quorate_core::{
    command::{Member, RequestError},
    types::MemberId,
};
use serde::{Deserialize, Serialize};

const MEMBERS: &str = "/v2/members";
const MACHINES: &str = "/v2/machines";

pub(super) fn configure<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    let members = service.clone();
    let machines = service.clone();
    let serve = move |request: HttpRequest, payload: Payload| {
        let service = members.clone();
        async move { handle(&service, &request, payload).await }
    };
    config.service(
        web::resource([MEMBERS.to_owned(), format!("{MEMBERS}/{{id:.*}}")]).default_service(web::to(serve)),
    );
    let list = move || std::future::ready(client_urls(&machines));
    let machines = web::resource(MACHINES).route(web::get().to(list.clone())).route(web::head().to(list));
    config.service(machines.default_service(web::to(|| async { method_not_allowed("GET,HEAD") })));
}

/// Client URLs of all members, which clients read once to find the cluster.
fn client_urls<B: Backend>(service: &Service<B>) -> HttpResponse {
    let members = service.backend.current().members();
    let mut urls: Vec<_> = members.into_iter().flat_map(|member| member.client_urls).collect();
    urls.sort();
    HttpResponse::Ok().content_type(ContentType::plaintext()).body(urls.join(", "))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberJson {
    id: String,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    client_urls: Vec<String>,
}

impl From<Member> for MemberJson {
    fn from(Member { id, name, peer_urls, client_urls, .. }: Member) -> Self {
        Self { id: id.to_string(), name, peer_urls, client_urls }
    }
}

#[derive(Deserialize, Default)]
struct MemberRequest {
    #[serde(rename = "peerURLs", default)]
    peer_urls: Vec<String>,
}

async fn handle<B: Backend>(service: &Service<B>, request: &HttpRequest, payload: Payload) -> HttpResponse {
    let mut call = calls::begin(service, request);
    call.record.describe(|subject| subject.about("path", request.path()));
    let served = serve(service, request, payload, &mut call).await;
    respond_audited(service, &call, served)
}

async fn serve<B: Backend>(
    service: &Service<B>,
    request: &HttpRequest,
    payload: Payload,
    call: &mut Call,
) -> Result<HttpResponse, ErrorMessage> {
    let counted = |error: ApiError| service.server.counted(error, request.conn_data());
    let name = request.match_info().get("id").unwrap_or_default();
    if [Method::POST, Method::PUT, Method::DELETE].contains(request.method()) {
        let view = service.backend.current();
        auth::root(service, &view, call).await?;
        call.context.caller = auth::v3_caller(service, &view, call);
    }
    match *request.method() {
        Method::GET => list(service, name),
        Method::POST => {
            let peer_ur_ls = read(service, request, payload).await?.peer_urls;
            let added =
                service.member_add(pb::MemberAddRequest { peer_ur_ls, is_learner: false }, call).await;
            let pb::Member { id, name, peer_ur_ls: peer_urls, client_ur_ls: client_urls, .. } =
                added.map_err(counted)?.member.unwrap_or_default();
            let shown = MemberJson { id: MemberId(id).to_string(), name, peer_urls, client_urls };
            Ok(json(StatusCode::CREATED, &shown))
        }
        // The id of the member is missing in the path.
        Method::PUT | Method::DELETE if name.is_empty() => {
            Ok(text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n"))
        }
        Method::PUT => {
            let id = id(name)?;
            let peer_ur_ls = read(service, request, payload).await?.peer_urls;
            let result = service.member_update(pb::MemberUpdateRequest { id: id.0, peer_ur_ls }, call).await;
            result.map_err(|error| member_error(service, id, name, counted(error)))?;
            Ok(HttpResponse::NoContent().finish())
        }
        Method::DELETE => {
            let id = id(name)?;
            let result = service.member_remove(pb::MemberRemoveRequest { id: id.0 }, call).await;
            result.map_err(|error| member_error(service, id, name, counted(error)))?;
            Ok(HttpResponse::NoContent().finish())
        }
        _ => Ok(method_not_allowed("GET,POST,DELETE,PUT")),
    }
}

fn list<B: Backend>(service: &Service<B>, name: &str) -> Result<HttpResponse, ErrorMessage> {
    let mut members = service.backend.current().members().into_iter();
    match name {
        "" => {
            let members: Vec<MemberJson> = members.map(MemberJson::from).collect();
            Ok(json(StatusCode::OK, &serde_json::json!({ "members": members })))
        }
        "leader" => {
            let leader = service.backend.status().raft.leader;
            let leader = members.find(|member| Some(member.id) == leader);
            let leader = leader
                .ok_or_else(|| ErrorMessage(StatusCode::SERVICE_UNAVAILABLE, "During election".into()))?;
            Ok(json(StatusCode::OK, &MemberJson::from(leader)))
        }
        _ => Err(ErrorMessage(StatusCode::NOT_FOUND, "Not found".into())),
    }
}

fn id(name: &str) -> Result<MemberId, ErrorMessage> {
    let digits = Some(name).filter(|name| !name.starts_with('+'));
    digits
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .map(MemberId)
        .ok_or_else(|| member_not_found(name))
}

fn member_not_found(name: &str) -> ErrorMessage {
    ErrorMessage(StatusCode::NOT_FOUND, format!("No such member: {name}"))
}

/// Returns different errors for a removed member and for one that never existed.
fn member_error<B: Backend>(service: &Service<B>, id: MemberId, name: &str, error: ApiError) -> ErrorMessage {
    match error {
        ApiError::Request(RequestError::MemberNotFound)
            if service.backend.current().removed().contains(&id) =>
        {
            ErrorMessage(StatusCode::GONE, format!("Member permanently removed: {name}"))
        }
        ApiError::Request(RequestError::MemberNotFound) => member_not_found(name),
        other => other.into(),
    }
}

async fn read<B: Backend>(
    service: &Service<B>,
    request: &HttpRequest,
    payload: Payload,
) -> Result<MemberRequest, ErrorMessage> {
    let kind = request.headers().get("content-type").and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let (essence, _) = kind.split_once(';').unwrap_or((kind, ""));
    if !essence.trim().eq_ignore_ascii_case("application/json") {
        let text = format!("Bad Content-Type {kind}, accept application/json");
        return Err(ErrorMessage(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let body = Body::read_json(request, payload, service.server.limits()).await?;
    serde_json::from_slice(&body).map_err(|error| ErrorMessage::bad_request(json_error(&error)))
}
