//! One deployment cannot displace the records of another, once all nodes agree on that, nor slow down its commands.

use headwater_cluster::{Command, Level, RestoreState};
use headwater_model::limits;

use crate::samples::*;

#[test]
fn failed_restores_displace_the_cursors_of_their_own_deployment() {
    for level in [Level::SECOND, Level::THIRD] {
        let mut state = routine();
        state.level = level;
        for id in 1..20 {
            done(&mut state, &restore(id));
            done(&mut state, &progress(id, RestoreState::Failed));
            state.restores.get_mut(&1).unwrap().replica_set = "other/rs0".parse().unwrap();
        }
        let resumable = state
            .restores
            .values()
            .filter(|restore| !restore.cursor_json.is_empty());
        assert_eq!(resumable.count(), limits::RESTORES_RESUMABLE);
        assert_eq!(state.restores[&1].cursor_json.is_empty(), level < Level::THIRD);
    }
}

#[test]
fn alerts_displace_the_ended_ones_of_their_own_deployment() {
    for level in [Level::SECOND, Level::THIRD] {
        let mut state = routine();
        state.level = level;
        for n in 0..=limits::ALERTS_KEPT as i64 {
            let begin = Command::BeginAlert {
                id: n.to_string(),
                kind: "trash".into(),
                subject: if n == 0 {
                    "other".to_owned()
                } else {
                    format!("shop/rs{n}")
                },
                text: String::new(),
                begun_ms: n,
            };
            done(&mut state, &begin);
            done(
                &mut state,
                &Command::EndAlert {
                    id: n.to_string(),
                    ended_ms: n,
                },
            );
        }
        assert_eq!(state.alerts.len(), limits::ALERTS_KEPT);
        assert_eq!(state.alerts.contains_key("0"), level == Level::THIRD);
    }
}

#[test]
fn a_command_copies_no_alert_that_it_leaves_alone() {
    let begin = |id: &str| Command::BeginAlert {
        id: id.to_owned(),
        kind: "agent_down".into(),
        subject: "shop/rs0".to_owned(),
        text: String::new(),
        begun_ms: 1,
    };
    let mut state = routine();
    done(&mut state, &begin("first"));
    let before = state.clone();
    done(&mut state, &begin("second"));
    assert!(std::ptr::eq(&state.alerts["first"], &before.alerts["first"]));
}
