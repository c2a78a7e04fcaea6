// The past of a backup's size, from the snapshots and the oplog that it still has.

import type { OplogAmount, SnapshotView } from "../../generated/api.ts";
import { offsetMs, toMs, type Zone } from "./format.ts";

/** A value that holds from one time to another, in milliseconds since 1970. */
export interface Bar {
  from: number;
  to: number;
  value: number;
}

export interface Addition {
  ms: number;
  bytes: number;
  /** An initial sync stores everything, which is no growth. */
  isSync?: boolean;
}

const DAY_MS = 86_400_000;
/** A month of bars stays readable on a phone. */
const DAYS_SHOWN = 31;

/** What was stored when, the oldest first. */
export function additions(snapshots: SnapshotView[], oplog: OplogAmount[]): Addition[] {
  const complete = snapshots.filter((snapshot) => snapshot.complete);
  return [
    ...complete.map((one) => ({ ms: toMs(one.created), bytes: one.stored_bytes, isSync: one.reason === "sync" })),
    ...oplog.map(({ from, bytes }) => ({ ms: from * 1000, bytes })),
  ].toSorted((a, b) => a.ms - b.ms);
}

/** How much of today's `total` was there at each time. It counts backwards, since expired snapshots have left their blocks. */
export function storedSize(added: Addition[], total: number, now: number): Bar[] {
  let [to, value] = [now, total];
  const bars = added.toReversed().map(({ ms, bytes }) => {
    const bar = { from: ms, to: Math.max(to, ms), value };
    [to, value] = [ms, Math.max(0, value - bytes)];
    return bar;
  });
  return bars.toReversed();
}

export function dailyGrowth(added: Addition[], zone: Zone): Bar[] {
  const days = new Map<number, Bar>();
  for (const { ms, bytes, isSync } of added) {
    const offset = offsetMs(ms, zone);
    const day = Math.floor((ms + offset) / DAY_MS);
    const bar = days.get(day) ?? { from: day * DAY_MS - offset, to: (day + 1) * DAY_MS - offset, value: 0 };
    days.set(day, { ...bar, value: bar.value + (isSync ? 0 : bytes) });
  }
  const newest = Math.max(...days.keys());
  return [...days].filter(([day]) => day > newest - DAYS_SHOWN).map(([, bar]) => bar);
}

/** Bytes a second. */
export function oplogRate(oplog: OplogAmount[]): Bar[] {
  return oplog.map(({ from, to, bytes }) => ({ from: from * 1000, to: to * 1000, value: bytes / (to - from) }));
}

/** The size of the documents, from each snapshot to the next. */
export function dataSize(snapshots: SnapshotView[], now: number): Bar[] {
  const complete = snapshots.filter((snapshot) => snapshot.complete);
  return complete.map(({ created, logical_bytes }, index) => ({
    from: toMs(created),
    to: Math.max(toMs(complete[index + 1]?.created ?? now), toMs(created)),
    value: logical_bytes,
  }));
}
