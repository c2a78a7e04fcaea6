//! The instants at which several replica sets can be restored.

use headwater_model::Ts;
use headwater_protocol::admin::Range;

/// The ranges that are in both lists, oldest first.
pub fn intersect(some: &[Range], others: &[Range]) -> Vec<Range> {
    let pairs = some.iter().flat_map(|one| others.iter().map(move |other| (one, other)));
    let mut both: Vec<Range> = pairs
        .map(|(one, other)| Range {
            from: one.from.max(other.from),
            to: one.to.min(other.to),
        })
        .filter(|range| range.from <= range.to)
        .collect();
    both.sort_by_key(|range| range.from);
    both
}

/// Joins ranges between which no position lies; oldest first.
pub fn coalesce(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.sort_by_key(|range| range.from);
    // A range that touches the one before it extends that one, and is removed.
    ranges.dedup_by(|next, kept| {
        let touches = Ts::from(next.from).0 <= Ts::from(kept.to).0.saturating_add(1);
        if touches {
            kept.to = kept.to.max(next.to);
        }
        touches
    });
    ranges
}

#[cfg(test)]
mod tests {
    use headwater_protocol::admin::Position;

    use super::*;

    #[test]
    fn a_cluster_can_be_restored_where_all_members_can() {
        let range = |from: u32, to: u32| {
            let at = |t| Position { t, i: 1 };
            Range {
                from: at(from),
                to: at(to),
            }
        };
        for (some, others, want) in [
            (vec![range(1, 9)], vec![range(3, 12)], vec![range(3, 9)]),
            (
                vec![range(1, 4), range(6, 9)],
                vec![range(3, 7)],
                vec![range(3, 4), range(6, 7)],
            ),
            (vec![range(1, 2)], vec![range(3, 4)], vec![]),
            (vec![range(1, 2)], vec![], vec![]),
        ] {
            assert_eq!(intersect(&some, &others), want);
        }
    }
}
