//! Size tiers: which layers of changes are merged with each other.
//!
//! A layer is rewritten once the newer ones together are three times its size. So a byte is rewritten about once for every
//! fourfold growth of all changes, and a stack has about three layers for each such step.

use headwater_model::limits::{STACK_MAX_LAYERS, TIER_LAYERS};

/// The first of the newest layers that are due to be merged, given the sizes of all from the bottom up. The `fixed` lowest ones
/// stay, and so does the bottom.
pub(crate) fn due_from(sizes: &[u64], fixed: usize) -> Option<usize> {
    let starts = fixed.max(1)..(sizes.len() + 1).saturating_sub(TIER_LAYERS);
    let is_outgrown = |at: usize| sizes[at + 1..].iter().sum::<u64>() >= (TIER_LAYERS as u64 - 1) * sizes[at];
    // If each layer is much smaller than the one below, none is ever outgrown, so the height has a limit too.
    let is_too_high =
        |at: usize| STACK_MAX_LAYERS.is_exceeded_by(sizes.len()) && at + TIER_LAYERS >= STACK_MAX_LAYERS.get();
    starts.into_iter().find(|at| is_outgrown(*at) || is_too_high(*at))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_newest_layers_are_merged_as_far_down_as_they_outweigh_an_older_one() {
        for (sizes, fixed, from) in [
            (&[900, 1, 1, 1][..], 0, None),
            (&[900, 1, 1, 1, 1], 0, Some(1)),
            (&[900, 16, 4, 1, 1, 1, 1], 0, Some(3)),
            (&[900, 16, 4, 4, 4, 1, 1, 1, 1], 0, Some(2)),
            (&[900, 16, 4, 4, 4, 1, 1, 1, 1], 3, Some(5)),
            (&[900, 1, 1, 1, 1], 2, None),
            (&[1, 1, 1, 1], 0, None),
        ] {
            assert_eq!(due_from(sizes, fixed), from, "{sizes:?} above {fixed}");
        }
    }

    proptest! {
        #[test]
        fn flushes_of_any_size_keep_the_stack_low_and_are_rewritten_few_times(
            powers in prop::collection::vec(0..30_u32, 2000),
            is_shrinking: bool,
        ) {
            let size = |(number, power): (usize, u32)| if is_shrinking { 1 << (45 - number % 45) } else { 1_u64 << power };
            let (mut stack, mut flushed, mut rewritten) = (vec![u64::MAX], 0, 0);
            for size in powers.into_iter().enumerate().map(size) {
                stack.push(size);
                flushed += size;
                if let Some(from) = due_from(&stack, 0) {
                    let merged = stack.drain(from..).sum();
                    stack.push(merged);
                    rewritten += merged;
                }
                prop_assert!(stack.len() <= STACK_MAX_LAYERS.get());
            }
            prop_assert!(rewritten <= 8 * flushed, "{rewritten} for {flushed}");
        }
    }
}
