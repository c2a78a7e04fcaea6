//! The bytes of every kind of command and of a state, as they are stored on the disks of existing clusters.
//!
//! `commands.txt` is what Headwater 0.1.0 wrote, and never changes. A difference means that a daemon of 0.1.0 cannot
//! read what this one writes: a new field has to be left out where it has its default. Later commands are not in it,
//! and are in format 2.

use std::fmt::Write;

use headwater_cluster::codec::Version;
use headwater_cluster::{Command, Level, State, apply, codec};

use crate::every_kind::every_kind;
use crate::samples::{deployment, full};

/// Commands that 0.1.0 does not know.
const SINCE_0_2_0: [&str; 30] = [
    "AlertReached",
    "ConfirmAudit",
    "Copy",
    "PublishRepair",
    "ExpectPurges",
    "DropWindowImages",
    "FinishRotation",
    "Follow",
    "History",
    "KeepWindowImage",
    "PlaceHold",
    "RaiseLevel",
    "RecordClockStep",
    "RecordDrill",
    "RecordMembers",
    "RecordReadBack",
    "RecordSourceId",
    "RecordSweep",
    "ReleaseHold",
    "ResumeRestore",
    "RewordAlert",
    "SaveTextPiece",
    "SetFilter",
    "SetHeadStop",
    "SetSource",
    "SetExpiryTime",
    "SupplyKey",
    "RecordLocks",
    "Trash",
    "TrimOplogBetween",
];

#[test]
fn commands_and_states_are_encoded_as_ever() {
    let mut text = String::new();
    for (name, command) in every_kind() {
        let bytes = codec::encode(&command).unwrap();
        assert_eq!(codec::decode::<Command>(&bytes).unwrap(), command);
        match codec::format_of(&bytes) {
            1 => writeln!(text, "{name} {}", hex(&bytes)).unwrap(),
            _ => assert!(SINCE_0_2_0.contains(&name), "{name} is not written as 0.1.0 reads it"),
        }
    }
    let bytes = codec::encode(&full()).unwrap();
    assert_eq!(codec::decode::<State>(&bytes).unwrap(), full());
    writeln!(text, "State {}", hex(&bytes)).unwrap();
    writeln!(text, "Frame {}", hex(&codec::frame(b"key", b"payload"))).unwrap();
    let golden = include_str!("golden/commands.txt");
    for (line, expected) in text.lines().zip(golden.lines()) {
        assert_eq!(line, expected);
    }
    assert_eq!(text.lines().count(), golden.lines().count());
}

#[test]
fn a_state_that_says_something_new_is_in_format_2_and_complete() {
    let mut state = full();
    let nodes = state.nodes.keys().copied().collect();
    let level = Level(2);
    assert!(!apply(&mut state, &Command::RaiseLevel { level, nodes }).is_refused());
    let bytes = codec::encode(&state).unwrap();
    assert_eq!(codec::format_of(&bytes), 2);
    assert_eq!(codec::decode::<State>(&bytes).unwrap(), state);
    // 0.1.0 looks at the first byte of a frame, and reports that it is too old for any but 1.
    assert_eq!(codec::frame(b"key", &bytes)[0], 2);
}

/// `RaiseLevel` as a later version would write it, with `written` in the place of what this one writes.
fn by_a_later_version(written: &[u8], instead: &[u8]) -> Vec<u8> {
    let own = codec::encode(&Command::RaiseLevel {
        level: Level(3),
        nodes: [].into(),
    })
    .unwrap();
    let at = own.windows(written.len()).position(|bytes| bytes == written).unwrap();
    let mut later = [&own[..at], instead, &own[at + written.len()..]].concat();
    later[2..5].copy_from_slice(&[0, 9, 1]);
    later
}

#[test]
fn what_a_later_version_wrote_is_read_whole_or_refused_by_the_name_of_that_version() {
    let level = b"\x82\xa5level\x03";
    assert!(codec::decode::<Command>(&by_a_later_version(level, level)).is_ok());
    let with_a_field = b"\x83\xa5level\x03\xa3why\xc0";
    for later in [
        by_a_later_version(b"RaiseLevel", b"LowerLevel"),
        by_a_later_version(level, with_a_field),
        by_a_later_version(b"\xff\x02", b"\xff\x03"),
    ] {
        let error = codec::decode::<Command>(&later).unwrap_err().to_string();
        assert!(error.contains("start Headwater 0.9.1 or newer here"), "{error}");
    }
    // The same from this version or an earlier one: the field no longer exists, and is ignored.
    let mut earlier = by_a_later_version(level, with_a_field);
    earlier[2..5].copy_from_slice(&Version::OWN.0);
    assert!(codec::decode::<Command>(&earlier).is_ok());
    assert!(
        codec::decode::<Command>(&[&earlier[..], &[0]].concat()).is_err(),
        "something left over"
    );
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

#[test]
fn hostile_bytes_are_refused_and_never_believed() {
    let command = codec::encode(&every_kind()[0].1).unwrap();
    for len in 0..command.len() {
        assert!(
            codec::decode::<Command>(&command[..len]).is_err(),
            "truncated to {len} bytes"
        );
    }
    assert!(
        codec::decode::<Command>(&[&command[..], &[0]].concat()).is_err(),
        "something left over"
    );
    // A list that claims to have 2^62 elements must not make us allocate them.
    let bomb = [&[253][..], &(1u64 << 62).to_le_bytes()].concat();
    assert!(codec::decode::<State>(&bomb).is_err());
    // A name that could climb out of a folder is no name, wherever it comes from.
    let mut evil = codec::encode(&every_kind()[1].1).unwrap();
    let at = evil.len() - deployment().as_str().len();
    evil[at] = b'/';
    let error = codec::decode::<Command>(&evil).unwrap_err().to_string();
    assert!(error.contains("deployment name"), "{error}");
}

#[test]
fn a_frame_notices_every_flipped_bit_a_wrong_key_and_a_newer_version() {
    let framed = codec::frame(b"key", b"payload");
    assert_eq!(codec::unframe("record", b"key", &framed).unwrap(), b"payload");
    assert!(codec::unframe("record", b"kex", &framed).is_err());
    for bit in 0..framed.len() * 8 {
        let mut damaged = framed.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let error = codec::unframe("record", b"key", &damaged).unwrap_err();
        assert!(
            matches!(error, codec::CodecError::Checksum { .. }),
            "bit {bit}: {error}"
        );
    }
    for len in 0..framed.len() {
        assert!(
            codec::unframe("record", b"key", &framed[..len]).is_err(),
            "truncated to {len} bytes"
        );
    }
    let version = 3;
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[version]).update(&3u64.to_le_bytes());
    let payload = b"\xff\x03\x00\x09\x01something";
    hasher.update(b"key").update(payload);
    let newer = [&[version], &hasher.finalize().as_bytes()[..8], payload].concat();
    assert!(
        codec::unframe("record", b"key", &newer)
            .unwrap_err()
            .to_string()
            .contains("start Headwater 0.9.1 or newer")
    );
}
