//! Keeps other web sites out. They may neither read the pages, nor frame them, nor post to them.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use plimsoll_host::net::web::foreign_name;

use crate::Console;
use crate::problem::Problem;

/// Longest time from the head of a request to its answer. It also ends a client that sends its form slowly.
const ANSWER_MAX: Duration = Duration::from_secs(90);

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers would send `Origin: null` with our own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(crate) async fn guard(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let mut response = match objection(request.method(), request.headers(), &console.settings.hosts) {
        Some(why) => (StatusCode::FORBIDDEN, why).into_response(),
        None => match console.host.clock.timeout(ANSWER_MAX, next.run(request)).await {
            Ok(response) if is_rejection(&response) => Problem::rejected(response.status()).into_response(),
            Ok(response) => response,
            Err(_) => (StatusCode::GATEWAY_TIMEOUT, "No answer in time. A change may have been made.\n")
                .into_response(),
        },
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The console's own errors are pages. Those of axum are the plain texts of its parsers.
fn is_rejection(response: &Response) -> bool {
    let kind = response.headers().get(header::CONTENT_TYPE);
    response.status().is_client_error() && !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"))
}

fn objection(method: &Method, headers: &HeaderMap, hosts: &[String]) -> Option<&'static str> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let is_allowed = |name: String| hosts.iter().any(|host| host.eq_ignore_ascii_case(&name));
    let Some(host) = header("host").filter(|_| foreign_name(headers).is_none_or(is_allowed)) else {
        return Some(
            "The console does not know this host name. Use its address, or give it --allow-host NAME.\n",
        );
    };
    let is_own = if [Method::GET, Method::HEAD].contains(method) {
        // Another site may link to a page. It may not make the browser load one unseen.
        !matches!(header("sec-fetch-site"), Some("cross-site" | "same-site"))
            || header("sec-fetch-dest") == Some("document")
    } else {
        let origin = header("origin").and_then(|origin| origin.split_once("://"));
        origin.is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host))
    };
    (!is_own).then_some("This request does not come from a page of the console.\n")
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderName;

    use super::*;

    #[test]
    fn only_known_names_and_own_pages_pass() {
        const HOST: (&str, &str) = ("host", "127.0.0.1:1");
        const OTHER_PORT: (&str, &str) = ("sec-fetch-site", "same-site");
        for (method, headers, passes) in [
            (Method::GET, vec![HOST], true),
            (Method::GET, vec![], false),
            (Method::GET, vec![("host", "console.example:8")], true),
            (Method::GET, vec![("host", "other.example")], false),
            (Method::GET, vec![HOST, OTHER_PORT, ("sec-fetch-dest", "document")], true),
            (Method::GET, vec![HOST, OTHER_PORT, ("sec-fetch-dest", "image")], false),
            (Method::POST, vec![HOST, ("origin", "http://127.0.0.1:1")], true),
            (Method::POST, vec![HOST, ("origin", "http://127.0.0.1:2")], false),
            (Method::POST, vec![HOST, ("origin", "null")], false),
            (Method::POST, vec![HOST], false),
        ] {
            let header = |&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
            let found =
                objection(&method, &headers.iter().map(header).collect(), &["Console.example".to_owned()]);
            assert_eq!(found.is_none(), passes, "{method} {headers:?}");
        }
    }
}
