import type { AlertKind, AlertView } from "../../generated/api.ts";
import { ALERT_KINDS } from "./alertKinds.ts";

/** Finding the alerts surveys all deployments, so pages that only mention them ask less often. */
export const ALERTS_POLL_MS = 30_000;

type KindFacts = (typeof ALERT_KINDS)[AlertKind];

/** A tab of the alert's deployment, a page, or the one action that has no page. */
type Remedy = { label: string; tab?: string; page?: string; acceptsClock?: boolean };

const REMEDIES: Record<KindFacts["remedy"], Remedy | undefined> = {
  in_text: undefined,
  checks: { label: "Show the checks", tab: "maintenance" },
  snapshots: { label: "Show the snapshots", tab: "snapshots" },
  changes: { label: "Show the changes", tab: "timeline" },
  deployment: { label: "Show the deployment", tab: "settings" },
  trash: { label: "Show the trash", page: "trash" },
  agents: { label: "Show the agents", page: "agents" },
  stores: { label: "Show the stores", page: "stores" },
  nodes: { label: "Show the cluster", page: "cluster" },
  keys: { label: "Show the keys", page: "keys" },
  clock: { label: "Accept the clock", acceptsClock: true },
};

/** During an upgrade, a newer leader may raise kinds that this release does not know. */
function isKnown(kind: string): kind is keyof typeof ALERT_KINDS {
  return Object.hasOwn(ALERT_KINDS, kind);
}

function factsOf(kind: AlertKind): KindFacts {
  return ALERT_KINDS[kind];
}

/** The deployment that an alert is about, if any. */
export function deploymentOf({ kind, subject }: Pick<AlertView, "kind" | "subject">) {
  return isKnown(kind) && factsOf(kind).scope === "deployment" ? subject.split(/[:/]/)[0] : undefined;
}

/** Where an alert is dealt with, if the console has a page for that. */
export function remedyOf(kind: string) {
  return isKnown(kind) ? REMEDIES[factsOf(kind).remedy] : undefined;
}
