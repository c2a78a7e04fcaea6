import type { AlertView } from "../../generated/api";

const ABOUT_NODES = ["node_down", "space_low"];

/** The deployment that an alert is about, if any. */
export function deploymentOf({ kind, subject }: AlertView) {
  return ABOUT_NODES.includes(kind) ? undefined : subject.split(/[:/]/)[0];
}
