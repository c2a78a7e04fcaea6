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

/** A smaller difference of two clocks may be only the time that their readings were on the way. */
const CLOCKS_AGREE_WITHIN_MS = 3000;
/** When each view was first shown, which is just after it has arrived. */
const shownAt = new WeakMap<DeploymentView, number>();

/** How far the source's clock is ahead of the browser's; 0 until an agent has reported it. */
function sourceAheadMs(view: DeploymentView): number {
  const shown = shownAt.get(view) ?? Date.now();
  shownAt.set(view, shown);

  const times = view.replica_sets.flatMap((set) => set.source_time_ms ?? []);
  const ahead = times.length > 0 ? Math.min(...times) - shown : 0;
  return Math.abs(ahead) > CLOCKS_AGREE_WITHIN_MS ? ahead : 0;
}

export function useDeployment() {
  const view = useContext(DeploymentContext);
  if (!view) throw new Error("this component belongs into the page of a deployment");
  const api = deploymentApi(view.name);
  const isSharded = view.kind === "sharded cluster";
  const ahead = sourceAheadMs(view);
  const readInstant = (text: string): At => parseInstant(text, timeZone.value, Date.now(), ahead);
  /** Awaits an answer about the present, so that the page warns if it is behind. */
  async function ofPresent<T extends { behind?: Behind | null }>(asked: Promise<T>) {
    const answer = await asked;
    lastBehind.value = { name: view?.name ?? "", behind: answer.behind };
    return answer;
  }
  return {
    view,
    ofPresent,
    readInstant,
    api,
    name: view.name,
    isSharded,
    /** The initial sync of a sharded cluster leaves snapshots of single members. */
    showsAll: (snapshot: SnapshotView) => !isSharded || snapshot.members.length > 0,
    members: view.replica_sets.map((set) => set.name.slice(view.name.length + 1)),
    /** Checks that a typed instant can be restored. The result does not move, as `latest` and `-15m` do. */
    async pin(text: string, abort?: AbortSignal): Promise<At> {
      const at = readInstant(text);
      const found = await ofPresent(api.namespaces({ at, limit: 0 }, abort));
      return at === "latest" ? { position: found.at } : at;
    },
  };
}
