//! Sends reports, alone or in batches. A request costs the service more than the report in it.

use headwater_model::{ReplicaSetId, limits};
use headwater_protocol::agent::{PollBatch, PollReplies, PollReply, PollRequest};
use headwater_protocol::error::RequestError;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{JSON, Queue, Service, json, path};
use crate::capacity::BATCH_OPEN_FOR;
use crate::repeats;

#[derive(Clone)]
struct Report {
    set: ReplicaSetId,
    request: PollRequest,
    created_at: Instant,
}

impl Report {
    fn new(set: &ReplicaSetId, request: PollRequest) -> Report {
        Report {
            set: set.clone(),
            request,
            created_at: Instant::now(),
        }
    }

    /// The service takes a report for the present state, so each attempt updates its times.
    fn request_at(&self, now_ms: i64) -> PollRequest {
        PollRequest {
            source_silent_ms: self.request.source_silent_ms + self.created_at.elapsed().as_millis() as u64,
            clock_ms: self.request.clock_ms.map(|_| now_ms),
            ..self.request.clone()
        }
    }
}

/// The reports for the next batch, each with the stream that waits for its reply.
#[derive(Default)]
pub(super) struct OpenBatch(Mutex<Vec<(Report, oneshot::Sender<PollReply>)>>);

impl Service {
    /// `POST …/poll`.
    pub async fn poll(&self, set: &ReplicaSetId, request: PollRequest) -> Result<PollReply, RequestError> {
        self.send_alone(Report::new(set, request)).await
    }

    /// `POST /agent/v1/polls`. A report that gets no reply there is sent alone, as for daemons before Headwater 0.3.0.
    pub async fn poll_in_batch(&self, set: &ReplicaSetId, request: PollRequest) -> Result<PollReply, RequestError> {
        let report = Report::new(set, request);
        match self.add_to_batch(report.clone()).await {
            Ok(reply) => Ok(reply),
            Err(_) => self.send_alone(report).await,
        }
    }

    async fn send_alone(&self, report: Report) -> Result<PollReply, RequestError> {
        let body = || json(&report.request_at(self.host.clock.now_ms()));
        self.call_with(Queue::Reports, &path(&report.set, "poll"), JSON, body)
            .await
    }

    fn add_to_batch(&self, report: Report) -> oneshot::Receiver<PollReply> {
        let (sender, reply) = oneshot::channel();
        let mut batch = self.batch.0.lock();
        // After an outage all streams poll at one tick, so one may need several batches.
        if batch.len().is_multiple_of(limits::POLLS_PER_BATCH) {
            self.host.spawn(repeats::share(self.clone().send_batch())).detach();
        }
        batch.push((report, sender));
        reply
    }

    async fn send_batch(self) {
        tokio::time::sleep(BATCH_OPEN_FOR).await;
        let mut waiting = {
            let mut batch = self.batch.0.lock();
            let count = batch.len().min(limits::POLLS_PER_BATCH);
            Vec::from_iter(batch.drain(..count))
        };

        let body = || {
            // A stream that gave up may have sent a newer report since.
            waiting.retain(|(_, stream)| !stream.is_closed());
            if waiting.is_empty() {
                return Err(RequestError::invalid("no stream waits for the batch"));
            }

            let now_ms = self.host.clock.now_ms();
            let polls = waiting
                .iter()
                .map(|(report, _)| (report.set.clone(), report.request_at(now_ms)));
            json(&PollBatch { polls: polls.collect() })
        };

        let Ok(PollReplies { replies }) = self.call_with(Queue::Reports, "/agent/v1/polls", JSON, body).await else {
            return;
        };
        for ((_, stream), reply) in waiting.into_iter().zip(replies) {
            if let Some(reply) = reply {
                let _ = stream.send(reply);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use serde_json::{Value, json};
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::super::tests::listener_and_client;
    use super::*;

    /// Answers the next request, and returns its path and body.
    async fn serve(listener: &TcpListener, status: u16, answer: impl FnOnce(&Value) -> Value) -> (String, Value) {
        let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.unwrap().parse().unwrap()];
        stream.read_exact(&mut body).await.unwrap();
        let body = serde_json::from_slice(&body).unwrap();
        let answer = format!("HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{}", answer(&body));
        stream.write_all(answer.as_bytes()).await.unwrap();
        (head.split(' ').nth(1).unwrap().to_owned(), body)
    }

    /// Returns the number in the reply.
    async fn poll(service: &Service, number: u64) -> u64 {
        let report = serde_json::from_value(json!({ "agent": "a", "incarnation": number })).unwrap();
        let reply = service
            .poll_in_batch(&format!("shop/rs{number}").parse().unwrap(), report)
            .await;
        reply.unwrap().balancer.unwrap().step
    }

    fn echo(report: &Value) -> Value {
        json!({ "reopen": false, "fetch": [], "balancer": { "step": report["incarnation"], "wish": { "kind": "look" } } })
    }

    fn echo_all(batch: &Value) -> Value {
        json!({ "replies": Vec::from_iter(batch["polls"].as_array().unwrap().iter().map(|poll| echo(&poll[1]))) })
    }

    #[tokio::test]
    async fn batches_are_limited_and_each_stream_gets_its_own_reply() {
        let (listener, service) = listener_and_client().await;
        let numbers = 0..limits::POLLS_PER_BATCH as u64 + 3;
        let size = async || {
            serve(&listener, 200, echo_all).await.1["polls"]
                .as_array()
                .unwrap()
                .len()
        };
        let polls = join_all(numbers.clone().map(|number| poll(&service, number)));
        let (replies, first, second) = tokio::join!(polls, size(), size());
        assert_eq!(replies, Vec::from_iter(numbers));
        assert!(first.max(second) <= limits::POLLS_PER_BATCH);
    }

    #[tokio::test]
    async fn a_report_without_a_reply_in_its_batch_is_sent_alone_with_its_age() {
        for (status, answer) in [(200, json!({ "replies": [null] })), (404, json!("an older daemon"))] {
            let (listener, service) = listener_and_client().await;
            let (reply, (path, report)) = tokio::join!(poll(&service, 7), async {
                assert_eq!(serve(&listener, status, |_| answer).await.0, "/agent/v1/polls");
                serve(&listener, 200, echo).await
            });
            assert_eq!((reply, path.as_str()), (7, "/agent/v1/shop/rs7/poll"));
            assert!(report["source_silent_ms"].as_u64() >= Some(BATCH_OPEN_FOR.as_millis() as u64));
        }
    }

    #[tokio::test]
    async fn a_repeated_batch_omits_a_stream_that_gave_up() {
        let (listener, service) = listener_and_client().await;
        let giving_up = async {
            tokio::select! {
                _ = poll(&service, 1) => panic!("the service is busy"),
                (_, first) = serve(&listener, 503, |_| Value::Null) => assert!(first["polls"][1].is_array()),
            }
            serve(&listener, 200, echo_all).await.1
        };
        let (second, reply) = tokio::join!(giving_up, poll(&service, 2));
        assert_eq!((second["polls"].as_array().unwrap().len(), reply), (1, 2));
    }
}
