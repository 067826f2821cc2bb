//! The files of the page, which are part of the program.

use crate::api::http::gzip;
use actix_web::{
    HttpRequest, HttpResponse,
    guard::{self, GuardContext},
    http::header::{ACCEPT, ContentEncoding, ETAG, IF_NONE_MATCH, LOCATION},
    web::{self, ServiceConfig},
};
use aws_lc_rs::digest::{self, SHA256};
use std::sync::{LazyLock, OnceLock};

macro_rules! files {
    ($($name:literal),+ $(,)?) => {
        [$(($name, include_str!(concat!("../../../console/", $name)))),+]
    };
}

const PAGE: &str = "index.html";
const FILES: &[(&str, &str)] = &files![
    "index.html",
    "api.js",
    "app.js",
    "chart.js",
    "dashboard.js",
    "diff.js",
    "dom.js",
    "editor.js",
    "format.js",
    "icon.svg",
    "keyfile.js",
    "kubernetes.js",
    "kubernetes.json",
    "pages/cluster.js",
    "pages/events.js",
    "pages/key.js",
    "pages/keys.js",
    "pages/leases.js",
    "pages/locks.js",
    "pages/recipes.js",
    "pages/requests.js",
    "pages/top.js",
    "pages/users.js",
    "pages/v2.js",
    "pages/watch.js",
    "past.js",
    "quotas.js",
    "reveal.js",
    "search.js",
    "style.css",
    "subtree.js",
    "timeline.js",
    "tree.js",
    "value.js",
    "widgets.js",
    "writer.js",
];

/// The page loads only its own files, talks only to its own member, cannot turn text into markup, and cannot
/// be shown inside another page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

/// Changes with any file, so that a browser never mixes the files of two releases.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let hash = digest::digest(&SHA256, FILES.iter().map(|(_, text)| *text).collect::<String>().as_bytes());
    format!("W/\"{:016x}\"", bytes::Buf::get_u64(&mut hash.as_ref()))
});

/// Each file is compressed at its first request.
static COMPRESSED: [OnceLock<Vec<u8>>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];

pub(super) fn configure(config: &mut ServiceConfig) {
    for (index, &(name, _)) in FILES.iter().enumerate() {
        let resource = match name {
            // Other clients get etcd's 404.
            PAGE => web::resource("/").guard(guard::fn_guard(wants_html)),
            _ => web::resource(format!("/console/{name}")),
        };
        let serve = move |request: HttpRequest| std::future::ready(file(&request, index));
        config.service(resource.guard(guard::Get()).to(serve));
    }
    // The targets are relative, because a proxy may serve the console below a path.
    for (path, page) in [("/console", "./"), ("/console/", "../")] {
        let redirect =
            move || std::future::ready(HttpResponse::Found().insert_header((LOCATION, page)).finish());
        config
            .service(web::resource(path).guard(guard::Get()).guard(guard::fn_guard(wants_html)).to(redirect));
    }
}

fn wants_html(context: &GuardContext<'_>) -> bool {
    let accepted = context.head().headers().get(ACCEPT).and_then(|accepted| accepted.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains("text/html"))
}

fn file(request: &HttpRequest, index: usize) -> HttpResponse {
    let (name, text) = FILES[index];
    let is_cached = request.headers().get(IF_NONE_MATCH).is_some_and(|version| version == VERSION.as_str());
    let mut response = if is_cached { HttpResponse::NotModified() } else { HttpResponse::Ok() };
    response
        .content_type(match name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("json") => "application/json",
            Some("svg") => "image/svg+xml",
            _ => "text/javascript; charset=utf-8",
        })
        .insert_header((ETAG, VERSION.as_str()))
        .insert_header(("Cache-Control", "no-cache"))
        .insert_header(("Vary", "Accept, Accept-Encoding"))
        .insert_header(("Content-Security-Policy", POLICY))
        .insert_header(("Cross-Origin-Opener-Policy", "same-origin"))
        .insert_header(("Referrer-Policy", "no-referrer"))
        .insert_header(("X-Content-Type-Options", "nosniff"))
        .insert_header(("X-Frame-Options", "DENY"));
    if is_cached {
        response.finish()
    } else if gzip::is_accepted(request) {
        let compressed = COMPRESSED[index].get_or_init(|| gzip::compressed(text));
        response.insert_header(ContentEncoding::Gzip).body(compressed.as_slice())
    } else {
        response.body(text)
    }
}
