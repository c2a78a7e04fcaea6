//! The HTTP server of a daemon: the application of the production service, called without sockets.
//!
//! The oracle sees every acknowledgement before an agent gets it. Mutants of the service that acknowledge too much are here.

use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use actix_web::body::to_bytes;
use actix_web::dev::Service;
use actix_web::http::{Method, header};
use actix_web::test::{TestRequest, init_service};
use actix_web::{App, HttpResponse, web};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use headwater_protocol::agent::OplogAck;
use headwater_protocol::frame::{Frame, FrameKind};
use headwater_protocol::internal;
use headwater_protocol::slices::OplogSliceHeader;

use crate::mutants::{self, Mutant};
use crate::network::{Answer, NoReply, Peer, Request, Serving};
use crate::oracle::Oracle;
use crate::process::KillSwitch;

/// The HTTP server of one daemon.
#[derive(Clone)]
pub struct SimulatedServer {
    service: Rc<dyn Fn(TestRequest) -> LocalBoxFuture<'static, HttpResponse>>,
    oracle: Oracle,
    life: KillSwitch,
}

impl SimulatedServer {
    /// Creates the application from the routes that [`headwater_service::wiring`] adds.
    pub async fn new(
        wiring: impl FnOnce(&mut web::ServiceConfig),
        oracle: Oracle,
        life: KillSwitch,
    ) -> SimulatedServer {
        let app = Rc::new(init_service(App::new().configure(wiring)).await);
        let service = move |request: TestRequest| {
            let answer = app.call(request.to_request());
            async move {
                match answer.await {
                    Ok(answer) => answer.into_parts().1,
                    Err(error) => error.error_response(),
                }
            }
            .boxed_local()
        };
        SimulatedServer {
            service: Rc::new(service),
            oracle,
            life,
        }
    }

    /// Handles a request.
    pub fn answer(&self, from: Peer, request: Request) -> Serving {
        let door = self.clone();
        async move {
            let body = request.body.clone();
            if request.path.ends_with("/sync/slice") {
                let answer = match mutants::is(Mutant::SyncSliceDropped) {
                    true => Ok(done(b"{}".to_vec())),
                    false => door.serve(from, request).await,
                };
                if door.promises(&answer).is_some() {
                    door.oracle.sync_slice_acknowledged(&body);
                }
                answer
            } else if request.path.ends_with("/oplog") {
                door.oracle.oplog_slice_received(&body);
                let answer = door.oplog(from, request).await;
                if let Some(ack) = door.promises(&answer).and_then(|ack| serde_json::from_slice(ack).ok()) {
                    door.oracle.oplog_slice_acknowledged(&body, &ack);
                }
                answer
            } else {
                door.serve(from, request).await
            }
        }
        .boxed_local()
    }

    async fn oplog(&self, from: Peer, request: Request) -> Result<Answer, NoReply> {
        let early = mutants::strikes(Mutant::AckBeforeStored, 6);
        if !early && !mutants::strikes(Mutant::SliceDropped, 9) {
            return self.serve(from, request).await;
        }
        let promise = promise(&request.body).and_then(|ack| serde_json::to_vec(&ack).ok());
        if early {
            let door = self.clone();
            crate::process::spawn(async move {
                tokio::time::sleep(Duration::from_millis(50)).await;
                door.serve(from, request).await
            });
        }
        promise.map(done).ok_or(NoReply::Interrupted)
    }

    async fn serve(&self, from: Peer, request: Request) -> Result<Answer, NoReply> {
        let answer = (self.service)(http(from, request)).await;
        let (status, seal) = (answer.status().as_u16(), answer.headers().get(internal::SEAL));
        let seal = seal.and_then(|seal| Some(seal.to_str().ok()?.to_owned()));
        let body = to_bytes(answer.into_body()).await.map_err(|_| NoReply::Interrupted)?;
        Ok(Answer { status, seal, body })
    }

    /// The bytes that an answer acknowledges. A process that was killed while it answered has acknowledged nothing.
    fn promises<'a>(&self, answer: &'a Result<Answer, NoReply>) -> Option<&'a [u8]> {
        let answer = answer.as_ref().ok();
        let granted = answer.filter(|answer| answer.status == 200 && self.life.is_alive());
        granted.map(|answer| &answer.body[..])
    }
}

fn http(from: Peer, request: Request) -> TestRequest {
    // Every machine has its own address.
    let name = from.as_bytes();
    let address = Ipv4Addr::new(10, 0, name[0], name[name.len() - 1]);
    let http = TestRequest::with_uri(&request.path)
        .method(Method::from_bytes(request.method.as_bytes()).unwrap_or_default())
        .peer_addr(SocketAddr::from((address, 40_000)))
        .insert_header((header::CONTENT_LENGTH, request.body.len()))
        .set_payload(request.body);
    let headers = request.headers.into_iter();
    headers.fold(http, |http, header| http.insert_header(header))
}

fn done(body: Vec<u8>) -> Answer {
    Answer {
        status: 200,
        seal: None,
        body: body.into(),
    }
}

/// The acknowledgement that a daemon sends once it has stored the slice.
fn promise(body: &Bytes) -> Option<OplogAck> {
    let frame = Frame::open(FrameKind::OplogSlice, body.clone()).ok()?;
    let header: OplogSliceHeader = frame.header().ok()?;
    Some(OplogAck {
        tip: header.last,
        tip_slice: hex::encode(frame.checksum()),
    })
}
