//! Serves the console at `/`. It is built from `console/` into one file, so that a browser never mixes parts from daemons of
//! different releases. Its content security policy names its style and its script by their hashes, so that no other script
//! can run in it.

use std::io::Write;
use std::sync::LazyLock;

use actix_web::http::header::{self, AcceptEncoding, Encoding};
use actix_web::{HttpMessage, HttpRequest, HttpResponse};
use flate2::Compression;
use flate2::write::GzEncoder;

const PAGE: &str = include_str!("../../../console/dist/index.html");
const POLICY: &str = include_str!("../../../console/dist/policy.txt");

static COMPRESSED: LazyLock<std::io::Result<Vec<u8>>> = LazyLock::new(|| {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(PAGE.as_bytes())?;
    encoder.finish()
});

pub(crate) async fn page(request: HttpRequest) -> HttpResponse {
    let mut response = HttpResponse::Ok();
    response
        .content_type("text/html; charset=utf-8")
        .insert_header((header::CONTENT_SECURITY_POLICY, POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header((header::REFERRER_POLICY, "no-referrer"))
        .insert_header((header::CACHE_CONTROL, "no-cache"))
        .insert_header((header::VARY, "accept-encoding"));

    let accepted = request.get_header::<AcceptEncoding>();
    let encoding = accepted.and_then(|accepted| accepted.negotiate([Encoding::gzip(), Encoding::identity()].iter()));
    match &*COMPRESSED {
        Ok(bytes) if encoding == Some(Encoding::gzip()) => response
            .insert_header((header::CONTENT_ENCODING, "gzip"))
            .body(bytes.as_slice()),
        _ => response.body(PAGE),
    }
}

/// The description of the API for tools. It is the same for every daemon of a release, so it needs no key.
pub(crate) async fn openapi(_: HttpRequest) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("application/json")
        .body(include_str!("../../../docs/openapi.json"))
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use sha2::{Digest, Sha256};

    use super::*;

    fn hash_of(tag: &str) -> String {
        let (_, rest) = PAGE.split_once(&format!("<{tag}>")).unwrap();
        let (text, _) = rest.split_once(&format!("</{tag}>")).unwrap();
        STANDARD.encode(Sha256::digest(text))
    }

    #[test]
    fn the_policy_admits_the_page_as_it_is_and_nothing_else() {
        assert!(POLICY.starts_with("default-src 'none';"));
        for tag in ["script", "style"] {
            assert!(
                POLICY.contains(&format!("{tag}-src 'sha256-{}';", hash_of(tag))),
                "{tag}"
            );
        }
    }
}
