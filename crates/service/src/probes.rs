//! Handlers for monitoring: whether the process runs, whether it can serve requests, and its metrics. They need no key and show
//! no data of the backup.

use actix_web::{HttpRequest, HttpResponse};
use headwater_api::Api;

use crate::app_data;
use crate::endpoint::Answer;

pub(crate) async fn livez(http: HttpRequest) -> Answer<HttpResponse> {
    if let Ok(api) = app_data::<Api>(&http) {
        api.cluster.live()?;
    }
    Ok(text("live\n".to_owned()))
}

pub(crate) async fn readyz(http: HttpRequest) -> Answer<HttpResponse> {
    app_data::<Api>(&http)?.cluster.ready()?;
    Ok(text("ready\n".to_owned()))
}

pub(crate) async fn metrics(http: HttpRequest) -> Answer<HttpResponse> {
    let metrics = app_data::<Api>(&http)?.metrics.metrics().await + &memory();
    Ok(HttpResponse::Ok()
        .content_type("text/plain; version=0.0.4; charset=utf-8")
        .body(metrics))
}

/// The memory of this process as a metric; empty on systems without `/proc`.
fn memory() -> String {
    const PAGE_BYTES: u64 = 4096;
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm
        .split_whitespace()
        .nth(1)
        .and_then(|pages| pages.parse::<u64>().ok());
    let Some(pages) = pages else {
        return String::new();
    };

    let name = "process_resident_memory_bytes";
    let bytes = pages * PAGE_BYTES;
    format!("# HELP {name} Memory of the process.\n# TYPE {name} gauge\n{name} {bytes}\n")
}

fn text(body: String) -> HttpResponse {
    HttpResponse::Ok().content_type("text/plain; charset=utf-8").body(body)
}

#[cfg(test)]
mod tests {
    use actix_web::{App, test};

    #[actix_web::test]
    async fn a_node_without_an_engine_is_live_but_not_ready() {
        let app = test::init_service(App::new().configure(crate::configure)).await;
        for (path, status) in [("/livez", 200), ("/readyz", 503), ("/metrics", 503)] {
            let response = test::call_service(&app, test::TestRequest::get().uri(path).to_request()).await;
            assert_eq!(response.status().as_u16(), status, "{path}");
        }
    }
}
