//! How far back a search goes if the user does not say. Pure.

use headwater_model::{Ts, readable};

/// The user is told of earlier history only if there is at least this much of it.
const MENTIONED_MIN_SECONDS: u32 = 60;

/// Where a search begins, and what the user is told about that.
pub(crate) struct Reach {
    pub begin: Ts,
    pub remarks: Vec<String>,
}

impl Reach {
    /// A search begins at `usual`, or at the `loss` of an open alert if that is earlier. The loss takes it no further back than
    /// `oldest`, where the unbroken oplog begins.
    pub fn new(usual: Ts, oldest: Ts, loss: Option<Ts>) -> Reach {
        let begin = loss.map_or(usual, |loss| loss.max(oldest).min(usual));
        let mut remarks = Vec::new();
        if begin < usual {
            remarks.push("the search reaches back to an open alert `loss`".to_owned());
        }

        let earlier = begin.seconds().saturating_sub(oldest.seconds());
        if earlier >= MENTIONED_MIN_SECONDS {
            let span = readable::seconds(earlier.into());
            remarks.push(format!(
                "{span} of earlier history are not searched; --since {oldest} includes them"
            ));
        }
        Reach { begin, remarks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_reaches_an_open_loss_and_names_the_history_before_it() {
        let hour = |number: u32| Ts::new(number * 3600, 1);
        for (loss, begin, remark) in [
            (None, 23, "22 h of earlier history are not searched; --since 3600,1"),
            (Some(24), 23, "22 h"),
            (Some(5), 5, "4 h"),
            (Some(0), 1, "the search reaches back"),
        ] {
            let reach = Reach::new(hour(23), hour(1), loss.map(hour));
            assert_eq!(reach.begin, hour(begin));
            assert!(reach.remarks.last().unwrap().starts_with(remark), "{:?}", reach.remarks);
        }
        assert!(Reach::new(hour(1), hour(2), None).remarks.is_empty());
    }
}
