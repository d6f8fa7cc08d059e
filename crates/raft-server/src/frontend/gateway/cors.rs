//! Tells browsers which pages may read the answers to HTTP requests (CORS, `--cors`).
//!
//! As with etcd, every response to an allowed origin has the headers, also that to a preflight
//! request (OPTIONS) for any path. The console is an exception: only its own page reads it.

use http::HeaderMap;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    HeaderValue, ORIGIN,
};

use crate::frontend::console;

/// Whether a request comes from no page, or from one of `origins`. Any origin is allowed if there
/// are none, or one is `*`.
pub(super) fn is_allowed(origins: &[String], request: &HeaderMap) -> bool {
    let asked = request.get(ORIGIN);
    allows_any(origins) || asked.is_none_or(|asked| origins.iter().any(|origin| asked == origin))
}

/// Whether a request may act with the cookies that a browser adds for the pages of every site: it
/// comes from no page, from one of the host that it asks, or from one that `origins` has by name.
pub(super) fn may_use_cookies(origins: &[String], request: &HeaderMap) -> bool {
    let Some(asked) = request.get(ORIGIN) else { return true };
    let parts = asked.to_str().ok().and_then(|origin| origin.split_once("://"));
    parts.is_some_and(|(_, host)| {
        request.get(HOST).is_some_and(|own| own == host) || origins.iter().any(|it| asked == it)
    })
}

fn allows_any(origins: &[String]) -> bool {
    origins.is_empty() || origins.iter().any(|origin| origin == "*")
}

/// Allows the origin of a request for this path to read the answer, if it is one of `origins`.
pub(crate) fn allow(origins: &[String], path: &str, request: &HeaderMap, answer: &mut HeaderMap) {
    if path.starts_with(console::PATH) || !is_allowed(origins, request) {
        return;
    }
    let any = allows_any(origins).then(|| HeaderValue::from_static("*"));
    let Some(origin) = any.or_else(|| request.get(ORIGIN).cloned()) else { return };
    answer.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    answer.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS));
    answer.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(HEADERS));
}

/// The allowed methods and, below, headers are those of etcd.
const METHODS: &str = "POST, GET, OPTIONS, PUT, DELETE";
const HEADERS: &str = "accept, content-type, authorization";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_the_listed_origins_may_read_answers() {
        let allowed = |origins: &[&str], asked: Option<&'static str>| {
            let origins: Vec<String> = origins.iter().map(ToString::to_string).collect();
            let asked = asked.map(|origin| (ORIGIN, HeaderValue::from_static(origin)));
            let mut answer = HeaderMap::new();
            allow(&origins, "/v3/kv/range", &asked.into_iter().collect(), &mut answer);
            answer
                .get(ACCESS_CONTROL_ALLOW_ORIGIN)
                .map(|origin| origin.to_str().unwrap().to_owned())
        };
        let ui = "http://ui.example";
        assert_eq!(allowed(&[], None).as_deref(), Some("*"));
        assert_eq!(allowed(&["*"], Some(ui)).as_deref(), Some("*"));
        assert_eq!(allowed(&[ui], Some(ui)).as_deref(), Some(ui));
        assert_eq!(allowed(&[ui], Some("http://other.example")), None);
        assert_eq!(allowed(&[ui], None), None);
    }
}
