//! Decides when a collection is read without resume tokens. Pure.
//!
//! A server builds a token for every document, which adds 40 % to its work for small documents. So a collection that will be read
//! within [`MAX_DURATION`] gets a *quick scan*, which asks for none. If that is interrupted or too slow, the collection is read
//! again, with tokens. Stretches always have tokens, since a server starts a cursor at a record id only with them.

use std::time::Duration;

use headwater_model::limits::QUICK_SCAN_MIN_DOCUMENTS;

use super::plan::{DocumentCount, Method};
use crate::AgentSettings;

/// The most work that an interruption of a quick scan may lose.
const MAX_DURATION: Duration = Duration::from_secs(120);

/// A first attempt to read a collection, without resume tokens.
#[derive(Clone, Copy, Debug)]
pub struct QuickScan {
    expected_bytes: u64,
    warm_up: Duration,
}

impl QuickScan {
    /// The quick scan of a collection whose scan has not begun, if it is worth one.
    pub fn of(settings: &AgentSettings, method: &Method, size: DocumentCount) -> Option<QuickScan> {
        let ends_soon = size.bytes <= settings.split_over_bytes && settings.read_rate.is_none();
        let is_possible = *method == Method::Natural && ends_soon;
        (is_possible && QUICK_SCAN_MIN_DOCUMENTS.is_reached_by(size.documents as usize)).then_some(QuickScan {
            expected_bytes: size.bytes,
            warm_up: settings.quick_scan_warm_up,
        })
    }

    /// Whether the scan takes longer than [`MAX_DURATION`] at its pace so far.
    pub fn is_too_slow(self, elapsed: Duration, read_bytes: u64) -> bool {
        // The collection may be larger than its statistics say.
        let share_read = (read_bytes as f64 / self.expected_bytes.max(1) as f64).min(1.0);
        elapsed > self.warm_up && elapsed > MAX_DURATION.mul_f64(share_read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_scan_of_many_documents_in_natural_order_is_quick() {
        let usual = AgentSettings::new(Vec::new(), "key", "agent");
        let throttled = AgentSettings {
            read_rate: Some(1 << 20),
            ..usual.clone()
        };
        for (settings, method, documents, is_quick) in [
            (&usual, Method::Natural, 3_000_000, true),
            (&usual, Method::Natural, 3000, false),
            (&usual, Method::Natural, 30_000_000, false),
            (&usual, Method::Ranges(Vec::new()), 3_000_000, false),
            (&throttled, Method::Natural, 3_000_000, false),
        ] {
            let size = DocumentCount {
                documents,
                bytes: 250 * documents,
            };
            assert_eq!(
                QuickScan::of(settings, &method, size).is_some(),
                is_quick,
                "{method:?} of {documents}"
            );
        }
    }

    #[test]
    fn a_slow_scan_is_given_up_early_and_any_scan_after_two_minutes() {
        let scan = QuickScan {
            expected_bytes: 1200,
            warm_up: Duration::from_secs(10),
        };
        let is_too_slow = |seconds, bytes| scan.is_too_slow(Duration::from_secs(seconds), bytes);

        assert!(!is_too_slow(9, 0));
        assert!(is_too_slow(11, 100));
        assert!(!is_too_slow(11, 120));
        assert!(!is_too_slow(119, 5000));
        assert!(is_too_slow(121, 5000));
    }
}
