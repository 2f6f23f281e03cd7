//! The page at `/`: a live picture of the cluster, and what the service adds to it.
//!
//! The page moves to another node by loading the page of that node, so nodes need no CORS headers
//! for each other.

use actix_web::HttpResponse;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS};
use actix_web::web::{Data, Path};

use super::login::NoUser;
use super::{HttpError, Routes};

const HTML: &str = include_str!("page.html");

/// The script of the page. Scripts of services import it.
const SCRIPT: &str = include_str!("page.js");

/// Only scripts of this server run, and the import map with this hash. The map lets scripts import
/// `/page/0.js` also below the path of a proxy. The page connects to other nodes to find one that
/// works.
const POLICY: &str = "default-src 'none'; \
                      script-src 'self' 'sha256-9GuPLq6OMuzlpncEGTa26B78Kfok9QqGmB4krcjR2Fs='; \
                      style-src 'unsafe-inline'; img-src data:; connect-src http: https:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The files of the page.
pub(super) struct PageFiles {
    html: String,
    scripts: Vec<&'static str>,
}

impl PageFiles {
    /// The page of a node. `token` allows it to send changes.
    pub(super) fn new(service: &str, node: u64, token: &str, routes: &[Routes]) -> Self {
        let added = routes.iter().filter_map(|routes| routes.page);
        let scripts: Vec<_> = [SCRIPT].into_iter().chain(added).collect();
        let tag = |number| format!("<script type=\"module\" src=\"page/{number}.js\"></script>\n");
        let tags: String = (0..scripts.len()).map(tag).collect();
        let html = HTML
            .replace("{service}", service)
            .replace("{node}", &node.to_string())
            .replace("{token}", token)
            .replace("{scripts}", &tags);
        PageFiles { html, scripts }
    }
}

pub(super) async fn html(_: NoUser, page: Data<PageFiles>) -> HttpResponse {
    file("text/html; charset=utf-8", page.html.clone())
}

pub(super) async fn script(
    _: NoUser,
    page: Data<PageFiles>,
    number: Path<usize>,
) -> Result<HttpResponse, HttpError> {
    let script = page.scripts.get(*number);
    let script =
        script.ok_or_else(|| HttpError::not_found(format!("there is no script {number}")))?;
    Ok(file("text/javascript; charset=utf-8", (*script).to_owned()))
}

fn file(content_type: &str, text: String) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(content_type)
        // The token changes when the node restarts.
        .insert_header((CACHE_CONTROL, "no-store"))
        .insert_header((CONTENT_SECURITY_POLICY, POLICY))
        .insert_header((X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .body(text)
}
