// Requests about one deployment.

import type {
  ChangeSource,
  ChangesRequest,
  CheckQuery,
  CheckRequest,
  DiffRequest,
  GroomRequest,
  HoldRequest,
  NamespaceFilter,
  NamespacesRequest,
  PlanRequest,
  QueryRequest,
  RestoreOrder,
  RewindRequest,
  ScheduleChange,
  SnapshotChange,
  UndoRequest,
  VerificationRequest,
  VersionsRequest,
} from "../../generated/api";
import { answerOf, client } from "./client";
import { linesOf } from "./lines";

const { GET, POST, DELETE } = client;
const BASE = "/api/v1/deployments/{name}";

export function deploymentApi(name: string) {
  const params = { path: { name } };
  const streamed = <Body>(body: Body, abort?: AbortSignal) => ({
    params,
    body,
    signal: abort,
    parseAs: "stream" as const,
  });
  return {
    show: () => answerOf(GET(BASE, { params })),
    remove: () => DELETE(BASE, { params }),
    stop: () => POST(`${BASE}/stop`, { params }),
    restart: () => POST(`${BASE}/restart`, { params }),
    resync: () => POST(`${BASE}/resync`, { params }),
    rewrap: () => answerOf(POST(`${BASE}/rewrap`, { params })),
    changeSource: (body: ChangeSource) => answerOf(POST(`${BASE}/source`, { params, body })),
    setFilter: (body: NamespaceFilter) => answerOf(POST(`${BASE}/filter`, { params, body })),
    oplog: () => answerOf(GET(`${BASE}/oplog`, { params })),
    timeline: () => answerOf(GET(`${BASE}/timeline`, { params })),

    takeSnapshot: () => answerOf(POST(`${BASE}/snapshots`, { params })),
    changeSnapshot: (id: string, body: SnapshotChange) =>
      POST(`${BASE}/snapshots/{id}`, { params: { path: { name, id } }, body }),
    deleteSnapshot: (id: string, force: boolean) =>
      DELETE(`${BASE}/snapshots/{id}`, { params: { path: { name, id }, query: { force } } }),
    schedule: (change?: ScheduleChange) =>
      answerOf(GET(`${BASE}/schedule`, { params: { ...params, query: { change: JSON.stringify(change) } } })),
    setSchedule: (body: ScheduleChange) => POST(`${BASE}/schedule`, { params, body }),

    holds: () => answerOf(GET(`${BASE}/holds`, { params })),
    placeHold: (body: HoldRequest) => answerOf(POST(`${BASE}/holds`, { params, body })),
    releaseHold: (number: number) => DELETE(`${BASE}/holds/{number}`, { params: { path: { name, number } } }),
    expectPurges: (patterns: string[]) => POST(`${BASE}/purges`, { params, body: { patterns } }),

    grooms: () => answerOf(GET(`${BASE}/groom`, { params })),
    groom: (body: GroomRequest) => POST(`${BASE}/groom`, { params, body }),
    checks: (query: CheckQuery) => answerOf(GET(`${BASE}/check`, { params: { ...params, query } })),
    check: (body: CheckRequest) => POST(`${BASE}/check`, { params, body }),
    verifyRestore: (body: VerificationRequest) => POST(`${BASE}/proof`, { params, body }),

    namespaces: (body: NamespacesRequest, abort?: AbortSignal) =>
      answerOf(POST(`${BASE}/namespaces`, { params, body, signal: abort })),
    plan: (body: PlanRequest, abort: AbortSignal) =>
      answerOf(POST(`${BASE}/restores/plan`, { params, body, signal: abort })),
    restore: (body: RestoreOrder) => answerOf(POST(`${BASE}/restores`, { params, body })),

    query: (body: QueryRequest, abort?: AbortSignal) => linesOf(POST(`${BASE}/query`, streamed(body, abort))),
    changes: (body: ChangesRequest, abort: AbortSignal) => linesOf(POST(`${BASE}/changes`, streamed(body, abort))),
    versions: (body: VersionsRequest, abort: AbortSignal) => linesOf(POST(`${BASE}/versions`, streamed(body, abort))),
    diff: (body: DiffRequest, abort: AbortSignal) => linesOf(POST(`${BASE}/diff`, streamed(body, abort))),
    undo: (body: UndoRequest, abort: AbortSignal) => linesOf(POST(`${BASE}/undo`, streamed(body, abort))),
    rewind: (body: RewindRequest, abort?: AbortSignal) => linesOf(POST(`${BASE}/rewind`, streamed(body, abort))),
  };
}
