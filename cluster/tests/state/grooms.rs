//! Grooms.

use headwater_cluster::{Command, RejectionKind, apply};
use headwater_model::Epoch;

use crate::samples::*;

fn packs(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn condemn(epoch: u64, names: &[&str]) -> Command {
    Command::CondemnPacks {
        set: set(),
        epoch: Epoch(epoch),
        packs: packs(names),
    }
}

#[test]
fn packs_are_condemned_by_the_owner_only_and_until_they_are_removed() {
    let mut state = routine();
    done(&mut state, &condemn(1, &["a", "b"]));
    assert_eq!(
        apply(&mut state, &condemn(2, &["c"])).rejection(),
        Some(RejectionKind::Stale)
    );
    let removed = Command::PacksRemoved {
        set: set(),
        epoch: Epoch(1),
        packs: packs(&["a"]),
    };
    done(&mut state, &removed);
    let left: Vec<String> = state.grooms[&set()].condemned.iter().cloned().collect();
    assert_eq!(left, packs(&["b"]));
    let many: Vec<String> = (0..65).map(|n| n.to_string()).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert_eq!(
        apply(&mut state, &condemn(1, &many)).rejection(),
        Some(RejectionKind::Limit)
    );
}

#[test]
fn a_request_stays_until_the_groom_that_served_it_is_recorded() {
    let mut state = routine();
    let ask = |asked_ms| Command::RequestGroom {
        set: set(),
        dry_run: false,
        asked_ms,
    };
    let groomed = |asked_ms| {
        let mut report = report();
        report.asked_ms = asked_ms;
        Command::ReportGroom {
            set: set(),
            epoch: Epoch(1),
            report,
        }
    };
    done(&mut state, &ask(1));
    done(&mut state, &groomed(None));
    assert!(state.grooms[&set()].asked.is_some());
    done(&mut state, &ask(2));
    done(&mut state, &groomed(Some(1)));
    assert!(state.grooms[&set()].asked.is_some(), "it was asked for again meanwhile");
    done(&mut state, &groomed(Some(2)));
    assert_eq!(state.grooms[&set()].asked, None);
}
