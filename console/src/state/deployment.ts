// The deployment that a page is about.

import { signal } from "@preact/signals";
import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { At, Behind, DeploymentView, SnapshotView } from "../../generated/api";
import { deploymentApi } from "../api/deployment";
import { parseInstant } from "../model/instant";
import { timeZone } from "./preferences";

export const DeploymentContext = createContext<DeploymentView | undefined>(undefined);

/** What the last answer about the present of a deployment may lack. */
export const lastBehind = signal<{ name: string; behind?: Behind | null }>();

/** Whether no agent has reported on the source yet, so that nothing is being copied. */
export function isConnecting(view: DeploymentView) {
  return view.replica_sets.length === 0 && view.backup?.state === "copying";
}

/** The API calls every source a replica set until an agent has reached it. */
export function kindOf(view: DeploymentView) {
  return view.replica_sets.length === 0 ? "not reached yet" : view.kind;
}

export function useDeployment() {
  const view = useContext(DeploymentContext);
  if (!view) throw new Error("this component belongs into the page of a deployment");
  const api = deploymentApi(view.name);
  const isSharded = view.kind === "sharded cluster";
  /** Awaits an answer about the present, so that the page warns if it is behind. */
  async function ofPresent<T extends { behind?: Behind | null }>(asked: Promise<T>) {
    const answer = await asked;
    lastBehind.value = { name: view?.name ?? "", behind: answer.behind };
    return answer;
  }
  return {
    view,
    ofPresent,
    api,
    name: view.name,
    isSharded,
    /** The initial sync of a sharded cluster leaves snapshots of single members. */
    showsAll: (snapshot: SnapshotView) => !isSharded || snapshot.members.length > 0,
    members: view.replica_sets.map((set) => set.name.slice(view.name.length + 1)),
    /** Checks that a typed instant can be restored. The result does not move, as `latest` and `-15m` do. */
    async pin(text: string, abort?: AbortSignal): Promise<At> {
      const at = parseInstant(text, timeZone.value);
      const found = await ofPresent(api.namespaces({ at, limit: 0 }, abort));
      return at === "latest" ? { position: found.at } : at;
    },
  };
}
