import type { AlertView } from "../../generated/api";

/** Finding the alerts surveys all deployments, so pages that only mention them ask less often. */
export const ALERTS_POLL_MS = 30_000;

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
export function deploymentOf({ kind, subject }: Pick<AlertView, "kind" | "subject">) {
  return ABOUT_CLUSTER.includes(kind) ? undefined : subject.split(/[:/]/)[0];
}

/** By kind of alert: the tab of its deployment, or else the page, where it is dealt with. */
export const REMEDIES: Record<string, { label: string; tab?: string; page?: string }> = {
  damaged: { label: "Show the checks", tab: "maintenance" },
  proof_late: { label: "Show the checks", tab: "maintenance" },
  snapshot_late: { label: "Show the snapshots", tab: "snapshots" },
  loss: { label: "Show the holds", tab: "holds" },
  stopped: { label: "Show the deployment", tab: "settings" },
  trash: { label: "Show the trash", page: "trash" },
  no_agent: { label: "Show the agents", page: "agents" },
  copy_behind: { label: "Show the stores", page: "stores" },
  lock_expiring: { label: "Show the stores", page: "stores" },
};
