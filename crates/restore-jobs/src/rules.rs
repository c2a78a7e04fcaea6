//! What a daemon adds to the rules of `headwater_point_in_time`: their trial in a plan, a place for long ones, and the target's verdict.

pub(crate) mod long;
pub(crate) mod plan;
pub(crate) mod validators;
