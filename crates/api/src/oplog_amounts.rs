//! How much oplog a deployment has stored over time, from the indexes of its oplogs. No slice is read.

use headwater_cluster::retention;
use headwater_model::{DeploymentName, Incarnation, Optime};
use headwater_protocol::admin::OplogAmount;
use headwater_protocol::error::RequestError;
use headwater_store::objects::StoreError;

use crate::status::StatusViews;

/// The lengths of a span, in seconds. All but the last divide a day, so spans add up to days.
const LENGTHS: [u32; 8] = [1, 10, 60, 300, 900, 3600, 6 * 3600, 24 * 3600];
/// The most spans that fit into a chart. A window of over a year gets more, of a day each.
const SPANS: u32 = 360;

impl StatusViews {
    /// Spans of equal length without a gap, the oldest first.
    pub async fn oplog_amounts(&self, name: &DeploymentName) -> Result<Vec<OplogAmount>, RequestError> {
        self.ctx.known(name)?;
        let mut objects = Vec::new();
        for id in self.ctx.sets_of(name) {
            let set = self.ownership.to_read(&id).await?;
            let (state, record) = set.record()?;
            let all = (1..=record.incarnation.0).map(Incarnation);
            for incarnation in all.filter(|incarnation| !retention::is_expired(&state, &id, *incarnation)) {
                match set.oplog_to_read(incarnation).await {
                    Err(StoreError::Damaged { .. }) => {}
                    oplog => objects.extend(oplog?.sizes()),
                }
            }
        }

        let amount = |(previous, last, bytes): (Optime, Optime, u64)| OplogAmount {
            from: previous.ts.seconds(),
            to: last.ts.seconds().saturating_add(1),
            bytes,
        };
        Ok(spread_evenly(&Vec::from_iter(objects.into_iter().map(amount))))
    }
}

/// Spreads the bytes of each object evenly over its time.
fn spread_evenly(objects: &[OplogAmount]) -> Vec<OplogAmount> {
    let first = objects.iter().map(|object| object.from).min();
    let last = objects.iter().map(|object| object.to).max();
    let (Some(first), Some(last)) = (first, last) else {
        return Vec::new();
    };

    let fitting = LENGTHS.into_iter().find(|length| (last - first) / length < SPANS);
    let length = fitting.unwrap_or(LENGTHS[LENGTHS.len() - 1]);
    let span = |number: u32| OplogAmount {
        from: (number * length).max(first),
        to: (number * length).saturating_add(length).min(last),
        bytes: 0,
    };
    let mut spans = Vec::from_iter((first / length..last.div_ceil(length)).map(span));

    for object in objects {
        let bytes_until = |second: u32| {
            let seconds = second.clamp(object.from, object.to) - object.from;
            object.bytes * u64::from(seconds) / u64::from(object.to - object.from)
        };
        let later_spans = spans.iter_mut().skip((object.from / length - first / length) as usize);
        for span in later_spans.take_while(|span| span.from < object.to) {
            span.bytes += bytes_until(span.to) - bytes_until(span.from);
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amount(from: u32, to: u32, bytes: u64) -> OplogAmount {
        OplogAmount { from, to, bytes }
    }

    #[test]
    fn every_byte_is_in_the_span_of_its_time() {
        let spans = spread_evenly(&[amount(1005, 1025, 200), amount(1024, 1025, 7), amount(1990, 2001, 11)]);
        assert_eq!(
            spans[..4],
            [
                amount(1005, 1010, 50),
                amount(1010, 1020, 100),
                amount(1020, 1030, 57),
                amount(1030, 1040, 0)
            ]
        );
        assert_eq!((spans.len(), spans.last()), (101, Some(&amount(2000, 2001, 1))));
        assert_eq!(spans.iter().map(|span| span.bytes).sum::<u64>(), 218);
        assert_eq!(spread_evenly(&[]), []);
    }
}
