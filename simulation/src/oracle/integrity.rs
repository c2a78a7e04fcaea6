//! Checks that verifications of undamaged data find no damage.

use headwater_protocol::integrity::{CheckKind, CheckState, CheckView, ONLY_ONE_WAY};

/// A verification that reports damage where there is none.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a check says what is so: {kind} {number} of a whole store ended as {state}: {findings:?}")]
pub struct WrongCheckResult {
    /// Its number.
    pub number: u64,
    /// Its kind.
    pub kind: &'static str,
    /// Its result.
    pub state: String,
    /// The damage that it reports.
    pub findings: Vec<String>,
}

/// Judges a finished verification of an undamaged store. A replay check may report that it has no second image to
/// compare.
pub fn sound(check: &CheckView) -> Result<(), WrongCheckResult> {
    if check.state == CheckState::Sound && check.faults == 0 && check.repaired == 0 {
        return Ok(());
    }
    let no_two_ways = |error: &String| error.contains(ONLY_ONE_WAY);
    if check.kind == CheckKind::RestoreVerification && check.error.as_ref().is_some_and(no_two_ways) {
        return Ok(());
    }
    Err(WrongCheckResult {
        number: check.number,
        kind: check.kind.text(),
        state: format!("{:?}", check.state),
        findings: check.findings.iter().chain(&check.error).cloned().collect(),
    })
}
