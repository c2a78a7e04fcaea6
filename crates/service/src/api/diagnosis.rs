//! Tests of the installation, and reports for support. They are not audited, so they also work without a leader.

use headwater_protocol::diagnosis::{Diagnosis, NodeReport};

use crate::access::Authorized;
use crate::endpoint::{Answer, Endpoint, get};
use crate::permissions::Permission::Administer;

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    vec![
        get("/api/v1/doctor", Administer, "doctor", "Tests every node and every source, which can take a minute.", diagnose),
        get("/api/v1/support", Administer, "support bundle", "Shows settings, recent log and metrics of every node, without secrets.", reports),
    ]
}

async fn diagnose(request: Authorized) -> Answer<Vec<Diagnosis>> {
    Ok(request.api.diagnosis.diagnose().await)
}

async fn reports(request: Authorized) -> Answer<Vec<NodeReport>> {
    Ok(request.api.diagnosis.reports().await)
}
