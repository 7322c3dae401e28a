//! Lists origins in `--cors` as operators type them, and sends requests that name an origin as browsers do.

use futures_util::FutureExt as _;
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, HOST, ORIGIN};
use http::{Method, Request, Response, StatusCode};
use test_support::fuzz::{Case, Fuzzer};
use tonic::body::Body;

use super::values::origin;
use crate::rpc::cors::guard;

const FUZZER: Fuzzer =
    Fuzzer { seeds: 100, steps: 30, situations: &["a listed origin", "a foreign origin"] };

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    List,
    ListAll,
    Send,
    SendWithoutOrigin,
}

/// Two pages have the same origin if these parts are equal (RFC 6454).
#[derive(PartialEq)]
struct Origin {
    scheme: &'static str,
    host: &'static str,
    port: u16,
}

impl Origin {
    fn draw(case: &Case<Step>) -> Self {
        Self {
            scheme: case.pick(&["http", "https"]),
            host: case.pick(&["a.test", "a.test.example", "[::80]"]),
            port: case.pick(&[80, 443, 8080]),
        }
    }

    fn with_port(&self) -> String {
        format!("{}://{}:{}", self.scheme, self.host, self.port)
    }

    fn as_sent(&self) -> String {
        match (self.scheme, self.port) {
            ("http", 80) | ("https", 443) => format!("{}://{}", self.scheme, self.host),
            _ => self.with_port(),
        }
    }

    fn as_typed(&self, case: &Case<Step>) -> String {
        let text = case.pick(&[self.as_sent(), self.with_port()]) + case.pick(&["", "/"]);
        case.pick(&[text.to_uppercase(), text])
    }
}

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let mut flag = Vec::new();
        let mut listed = Vec::new();
        let mut allows_all = false;
        while let Some(step) = case.next(|offers| {
            offers.add(4, Step::List);
            offers.optional(1, Step::ListAll);
            offers.add(12, Step::Send);
            offers.add(2, Step::SendWithoutOrigin);
        }) {
            let page = Origin::draw(case);
            match step {
                Step::List => {
                    let text = page.as_typed(case);
                    case.say(|| format!("--cors {text}"));
                    flag.push(origin(&text).unwrap());
                    listed.push(page);
                }
                Step::ListAll => {
                    case.say(|| "--cors *".to_owned());
                    flag.push(origin("*").unwrap());
                    allows_all = true;
                }
                Step::Send => {
                    let is_allowed = allows_all || listed.contains(&page);
                    case.reach("a listed origin", is_allowed && !allows_all);
                    case.reach("a foreign origin", !is_allowed && !listed.is_empty());
                    send(case, &flag, Some(&page.as_sent()), is_allowed);
                }
                Step::SendWithoutOrigin => send(case, &flag, None, true),
            }
        }
    });
}

fn send(case: &Case<Step>, flag: &[String], origin: Option<&str>, is_allowed: bool) {
    let method = case.pick(&[Method::GET, Method::POST, Method::OPTIONS]);
    case.say(|| format!("{method} from {origin:?}"));
    let is_preflight = origin.is_some() && method == Method::OPTIONS;
    let mut request = Request::builder().method(method).header(HOST, "a.test");
    if let Some(origin) = origin {
        request = request.header(ORIGIN, origin);
    }
    let mut is_served = false;
    let serve = async |_| {
        is_served = true;
        Response::default()
    };
    let response = guard(flag, request.body(Body::empty()).unwrap(), serve).now_or_never().unwrap();
    assert_eq!(is_served, is_allowed && !is_preflight, "whether the request is served");
    assert_eq!(response.status(), if is_allowed { StatusCode::OK } else { StatusCode::FORBIDDEN });
    let reader = response.headers().get(ACCESS_CONTROL_ALLOW_ORIGIN).map(|it| it.to_str().unwrap());
    assert_eq!(reader, origin.filter(|_| is_allowed), "the page that may read the response");
}
