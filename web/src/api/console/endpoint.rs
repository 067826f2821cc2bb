//! The steps that all endpoints of the console share: from a JSON body to a JSON response, with the caller,
//! the limits and the audit log of the gateway.

use super::login;
use crate::{
    api::http::{
        cross_origin,
        gateway::{error_response, json_response},
        request_body::{Body, json_error},
    },
    api_error::ApiError,
    backend::{Backend, Consistency},
    limits::permit::{ResponsePermit, WithPermit},
    observe::audit::Audit,
    service::{Call, Service},
};
use actix_web::{
    HttpRequest, Resource,
    http::header::{CACHE_CONTROL, HeaderValue, X_CONTENT_TYPE_OPTIONS},
    web::{self, Payload},
};
use futures::{FutureExt as _, future::LocalBoxFuture};
use quorate_core::kv::browse::PAGE_KEY_BYTES;
use quorate_core::machine::View;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{rc::Rc, sync::Arc};

/// The result of an endpoint.
pub(super) type Served = Result<WithPermit<Value>, ApiError>;

/// Parses a body, and serves the request in it.
type Serve = Rc<dyn Fn(&[u8], Call) -> Result<LocalBoxFuture<'static, Served>, ApiError>>;

/// The resource for requests of the type `Q`, at the path that follows `console` in [`Audit::METHOD`].
pub(super) fn endpoint<B, Q, Serving>(
    service: &Service<B>,
    serve: fn(Service<B>, Q, Call) -> Serving,
) -> Resource
where
    B: Backend,
    Q: Audit + DeserializeOwned + 'static,
    Serving: Future<Output = Served> + 'static,
{
    let serving = service.clone();
    let parse = move |body: &[u8], call: Call| {
        let body = if body.trim_ascii().is_empty() { b"{}" } else { body };
        let request: Q =
            serde_json::from_slice(body).map_err(|error| ApiError::BadJson(json_error(&error)))?;
        call.record.set_request(&request);
        Ok(serve(serving.clone(), request, call).boxed_local())
    };
    resource(Q::METHOD.trim_start_matches("console"), service.clone(), Rc::new(parse))
}

fn resource<B: Backend>(path: &'static str, service: Service<B>, serve: Serve) -> Resource {
    let post = move |request: HttpRequest, payload: Payload| {
        let service = service.clone();
        let serve = Rc::clone(&serve);
        async move {
            let mut response = match respond(&service, path, &request, payload, &serve).await {
                Ok(response) => json_response(response),
                Err(error) => error_response(&service.server.counted(error, request.conn_data())),
            };
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            response
        }
    };
    let other_method = || async { error_response(&ApiError::MethodNotAllowed) };
    web::resource(path).route(web::post().to(post)).default_service(web::to(other_method))
}

async fn respond<B: Backend>(
    service: &Service<B>,
    path: &str,
    request: &HttpRequest,
    payload: Payload,
    serve: &Serve,
) -> Served {
    if cross_origin::is_unlisted(request.headers(), &service.server.options().cors) {
        return Err(ApiError::CrossOrigin);
    }
    let call = login::call(service, path, request)?;
    let body = Body::read_json(request, payload, service.server.limits()).await?;
    let served = serve(&body, call.clone())?.await;
    call.record.finish(&served);
    served
}

/// Returns this member's newest state, and memory for one page from it. The read is serializable, so that
/// operators can look at a cluster without a leader.
pub(super) async fn page_view<B: Backend>(
    service: &Service<B>,
    call: &Call,
) -> Result<(Arc<View<B::Reader>>, ResponsePermit), ApiError> {
    service.require_user(call)?;
    let permit = service.permit(PAGE_KEY_BYTES as u64, call).await?;
    Ok((service.view(Consistency::Serializable, call).await?, permit))
}
