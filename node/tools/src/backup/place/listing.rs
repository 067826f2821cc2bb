//! Removes foreign keys from the pages of a listing. S3 allows keys such as `a//b`, but the library rejects a whole page
//! for one of them.

use futures::future::BoxFuture;
use object_store::{
    client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService},
    path::Path as Key,
};

#[derive(Debug)]
pub struct Tolerant(pub HttpClient);

impl HttpService for Tolerant {
    fn call<'own: 'call, 'call>(
        &'own self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        Self: 'call,
    {
        Box::pin(async move {
            let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type=2"));
            let response = self.0.execute(request).await?;
            if !is_listing || !response.status().is_success() {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let page = without_foreign_keys(&String::from_utf8_lossy(&body.bytes().await?));
            Ok(HttpResponse::from_parts(head, page.into()))
        })
    }
}

/// The text of the first element with a name. XML escapes `<` in texts, so no key can imitate a tag.
pub fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split('<').next()
}

fn without_foreign_keys(page: &str) -> String {
    let mut pieces = page.split("<Contents>");
    let mut kept = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let is_foreign =
            element(piece, "Key").is_some_and(|key| Key::parse(key).is_err() || has_control(key));
        match piece.split_once("</Contents>") {
            Some((_, rest)) if is_foreign => kept.push_str(rest),
            _ => kept.extend(["<Contents>", piece]),
        }
    }
    kept
}

/// Whether a text has a reference to a control character, such as `&#xA;`.
fn has_control(text: &str) -> bool {
    text.split("&#").skip(1).filter_map(|rest| rest.split(';').next()).any(|number| {
        let code =
            number.strip_prefix('x').map_or_else(|| number.parse(), |hex| u32::from_str_radix(hex, 16));
        code.ok().and_then(char::from_u32).is_none_or(char::is_control)
    })
}
