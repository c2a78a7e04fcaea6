// The geometry of a timeline.

import type { At, Position, Range, SnapshotView } from "../../generated/api.ts";
import { type Moment, toMs } from "./format.ts";
import { comparePositions, DAY_MS } from "./instant.ts";

/** The first and the last millisecond that a timeline shows. */
export type Viewport = [number, number];

export const ZOOM_LEVELS = {
  Year: 365 * DAY_MS,
  Month: 30 * DAY_MS,
  Day: DAY_MS,
  Hour: 3_600_000,
  Minute: 60_000,
  Second: 1000,
};

/** Shows all these times, with a margin for the marks at both ends. */
export function fitted(times: number[]): Viewport {
  const from = times.reduce((a, b) => Math.min(a, b));
  const to = times.reduce((a, b) => Math.max(a, b));
  const margin = Math.max((to - from) * 0.04, 1000);
  return [from - margin, to + margin];
}

/** Changes the length. `anchor` keeps its place on the screen, or comes to the middle if it was not visible. */
export function zoomed([from, to]: Viewport, length: number, anchor: number): Viewport {
  const limited = Math.min(Math.max(length, ZOOM_LEVELS.Second), Math.max(ZOOM_LEVELS.Year, to - from));
  const place = anchor < from || anchor > to ? 0.5 : (anchor - from) / (to - from);
  return [anchor - limited * place, anchor + limited * (1 - place)];
}

/** The stretches between ranges. Ranges of different incarnations can overlap. */
export function gapsOf(ranges: Range[]): Range[] {
  const gaps: Range[] = [];
  let end: Position | undefined;
  for (const { from, to } of ranges.toSorted((a, b) => comparePositions(a.from, b.from))) {
    if (end && comparePositions(end, from) < 0) gaps.push({ from: end, to: from });
    if (!end || comparePositions(end, to) < 0) end = to;
  }
  return gaps;
}

/** Where an instant is on the timeline; `undefined` for a snapshot that does not exist, and without any range. */
export function locate(at: At, ranges: Range[], snapshots: SnapshotView[]): Moment | undefined {
  if (at === "latest") return ranges.at(-1)?.to;
  if ("snapshot" in at) return snapshots.find(({ id }) => id === at.snapshot)?.at ?? undefined;
  return "position" in at ? at.position : at.wall_clock;
}

export function isCovered(moment: Moment, ranges: Range[]) {
  const at = typeof moment === "object" ? moment : { t: Math.floor(toMs(moment) / 1000), i: Infinity };
  return ranges.some(({ from, to }) => comparePositions(from, at) <= 0 && comparePositions(at, to) <= 0);
}
