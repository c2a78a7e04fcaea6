//! The inequalities that must hold between the limits. The compiler checks them.

use super::*;

const _: () = assert!(SYNC_SLICE_TARGET_BYTES < SYNC_SLICE_MAX_BYTES && SYNC_SLICE_MAX_BYTES < DOCUMENT_MAX_BYTES);
const _: () = assert!(OPLOG_SLICE_MAX_AGE_MS <= OPLOG_SLICE_MAX_AGE_BILLED_MS);
const _: () = assert!(OPLOG_SLICE_MAX_AGE_CHOSEN_MS + IDLE_POLL_PAUSE_MAX_MS <= 1000 * PRESENT_WAIT_SECONDS);
const _: () = assert!(DOCUMENT_MAX_BYTES < BSON_MAX_BYTES, "replay may exceed the user limit");
const _: () = assert!(
    BSON_MAX_BYTES < FRAME_MAX_RAW_BYTES,
    "the largest entry must fit into a frame"
);
const _: () = assert!(
    FRAME_MAX_RAW_BYTES < FRAME_MAX_BYTES,
    "incompressible data must fit too"
);
const _: () = assert!(LEAF_MIN_BYTES < LEAF_TARGET_BYTES && LEAF_TARGET_BYTES < LEAF_MAX_BYTES);
const _: () = assert!(LEAF_MAX_BYTES < BLOCK_MAX_BYTES && BSON_MAX_BYTES < BLOCK_MAX_BYTES);
const _: () = assert!(PENDING_CHANGES_MAX_BYTES.usual() + BSON_MAX_BYTES / 2 < BLOCK_MAX_BYTES);
const _: () = assert!(
    2 <= NODE_MIN_CHILDREN && NODE_MIN_CHILDREN < NODE_TARGET_CHILDREN && NODE_TARGET_CHILDREN < NODE_MAX_CHILDREN
);
const _: () = assert!(
    RESTORE_TEXT_MAX_BYTES + PROBLEM_MAX_BYTES + (RESTORE_REMARKS_KEPT + 1) * RESTORE_REMARK_MAX_BYTES + 1024
        < COMMAND_MAX_BYTES,
    "an update must fit"
);
const _: () = assert!(
    COMMAND_MAX_BYTES < ENTRY_MAX_BYTES,
    "an entry takes at least one command"
);
const _: () = assert!(
    ENTRY_MAX_BYTES + 1024 < KV_VALUE_MAX_BYTES,
    "an entry with its frame is one value"
);
const _: () = assert!(
    CONTROL_PIECE_BYTES + 1024 < KV_VALUE_MAX_BYTES,
    "a piece with its frame is one value"
);
const _: () = assert!(
    AUDIT_KEPT > RESTORES_RUNNING_MAX,
    "the audit log must name the user of every running restore"
);
const _: () = assert!(CHECKPOINT_REST_MS < CHECKPOINT_REST_MAX_MS && CHECKPOINT_ATTEMPTS < 32);
const _: () = assert!(
    UNDER_WAY_KEPT * UNDER_WAY_MAX_BYTES + 4096 < COMMAND_MAX_BYTES,
    "the listed operations must fit"
);
const _: () = assert!(RESTORES_RUNNING_MAX < RESTORES_KEPT);
const _: () = assert!(
    (KEY_SCOPE_MAX + 4) * (NAME_MAX_BYTES + 8) < COMMAND_MAX_BYTES,
    "a key must fit"
);
const _: () = assert!(
    (CHECK_FINDINGS_KEPT + 4) * FINDING_MAX_BYTES < COMMAND_MAX_BYTES,
    "an update of a check must fit"
);
