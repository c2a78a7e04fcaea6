//! Asks the agent how far a majority has confirmed the source's oplog. In memory only.

use headwater_model::{Epoch, Ts};
use headwater_protocol::agent::{PollRequest, ProbeOrder, ProbeResult};
use parking_lot::Mutex;

/// A report of an agent counts as the answer to a probe if the source had answered within this time before it.
const FRESH_MS: u64 = 1000;

/// The open question to the agent, and its last answer.
#[derive(Debug, Default)]
pub struct Probes(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    asked: ProbeOrder,
    /// The number of the last order that a reply has carried.
    handed_out: u64,
    answered: ProbeResult,
}

impl Probes {
    /// The numbers begin with the epoch, so that an answer to a former owner matches no order of this one.
    pub fn of(epoch: Epoch) -> Probes {
        let mut inner = Inner::default();
        inner.asked.number = epoch.0 << 32;
        inner.answered.number = epoch.0 << 32;
        Probes(Mutex::new(inner))
    }

    /// Orders a probe, and returns its number.
    pub fn ask(&self, at_least: Ts) -> u64 {
        let asked = &mut self.0.lock().asked;
        *asked = ProbeOrder {
            number: asked.number + 1,
            at_least: asked.at_least.max(at_least),
        };
        asked.number
    }

    /// The answer to this order or to a later one.
    pub fn answer(&self, number: u64) -> Option<ProbeResult> {
        let answered = self.0.lock().answered;
        if answered.number >= number {
            Some(answered)
        } else {
            None
        }
    }

    /// Takes the answer in a report, and returns the order for the reply to it.
    pub fn exchange(&self, report: &PollRequest) -> Option<ProbeOrder> {
        let mut inner = self.0.lock();
        // An agent before release 0.3.0 does not answer probes. But it reads the position of the source before each report, and
        // so after the last order was handed out: that position serves as the answer.
        let fresh_position = if report.source_silent_ms < FRESH_MS {
            report.source_last
        } else {
            None
        };
        let result = report.looked.unwrap_or(ProbeResult {
            number: inner.handed_out,
            confirmed: fresh_position.map(|at| at.ts),
        });
        if (inner.answered.number + 1..=inner.asked.number).contains(&result.number) {
            inner.answered = result;
        }

        if inner.asked.number <= inner.answered.number {
            return None;
        }
        inner.handed_out = inner.asked.number;
        Some(inner.asked)
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Optime;

    use super::*;

    fn report(at: u64, looked: Option<ProbeResult>) -> PollRequest {
        let source_last = Optime::new(Ts(at), 1);
        let report =
            serde_json::json!({ "agent": "a", "incarnation": 1, "source_last": source_last, "looked": looked });
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn only_what_was_read_after_the_question_answers_it() {
        let looks = Probes::of(Epoch(3));
        let number = looks.ask(Ts::ZERO);
        let looked = |number| {
            Some(ProbeResult {
                number,
                confirmed: Some(Ts(7)),
            })
        };
        for other in [0, number - 1, number + 1] {
            assert_eq!(
                looks.exchange(&report(5, looked(other))).map(|order| order.number),
                Some(number)
            );
            assert_eq!(looks.answer(number), None);
        }
        assert_eq!(looks.exchange(&report(5, looked(number))), None);
        assert_eq!(looks.answer(number), looked(number));
    }

    #[test]
    fn an_older_agent_answers_by_its_second_report() {
        let looks = Probes::of(Epoch(3));
        let number = looks.ask(Ts::ZERO);
        looks.exchange(&report(5, None));
        assert_eq!(looks.answer(number), None);
        looks.exchange(&report(6, None));
        assert_eq!(looks.answer(number).unwrap().confirmed, Some(Ts(6)));
    }
}
