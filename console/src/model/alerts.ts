import type { AlertView } from "../../generated/api";

const ABOUT_CLUSTER = [
  "node_down",
  "space_low",
  "actor_failing",
  "lock_expiring",
  "copy_behind",
  "copy_ended",
  "history_differs",
  "channel_failing",
];

/** The deployment that an alert is about, if any. */
export function deploymentOf({ kind, subject }: AlertView) {
  return ABOUT_CLUSTER.includes(kind) ? undefined : subject.split(/[:/]/)[0];
}
