// What a deletion of snapshots makes impossible to restore, by the rules of `headwater snapshot delete`.

import type { Position, SnapshotView, Timeline, TimelineRange } from "../../generated/api.ts";
import { comparePositions } from "./instant.ts";
import { isCovered } from "./viewport.ts";

/**
 * Every instant of a range needs a snapshot at or before it, and no snapshot before a repair gives an instant after
 * it. A lost range ends at the next snapshot that stays.
 */
export function lostRanges(timeline: Timeline, going: string[]): TimelineRange[] {
  return timeline.ranges.flatMap((whole) => {
    const { replica_set, incarnation, range } = whole;
    const starts = [range.from];
    const staying: Position[] = [];
    for (const { at, ...snapshot } of timeline.snapshots) {
      const isOwn = snapshot.replica_set === replica_set && snapshot.incarnation === incarnation;
      if (!at || !snapshot.complete || !(isOwn || snapshot.members.includes(replica_set))) continue;
      if (comparePositions(at, range.from) < 0 || comparePositions(at, range.to) > 0) continue;
      if (!going.includes(snapshot.id)) staying.push(at);
      else if (snapshot.reason === "repair") starts.push(at);
    }
    staying.sort(comparePositions);
    const lost = starts.flatMap((from) => {
      const next = staying.find((at) => comparePositions(at, from) >= 0);
      return next && comparePositions(next, from) === 0 ? [] : { ...whole, range: { from, to: next ?? range.to } };
    });
    return lost.filter((one, index) => one.range.to !== lost[index - 1]?.range.to);
  });
}

export function isLastSound(snapshots: SnapshotView[], id: string) {
  const sound = snapshots.filter((snapshot) => snapshot.complete && !snapshot.damaged);
  const own = sound.find((snapshot) => snapshot.id === id);
  if (!own) return false;

  // The snapshot of one member cannot replace that of a cluster.
  return !sound.some((other) => other.id !== id && (own.is_of_member || !other.is_of_member));
}

/** The snapshots that are the only way to their instant, because no range of the oplog covers it. */
export function lostPoints({ ranges, snapshots }: Timeline, going: string[]) {
  return snapshots.filter(({ id, at, replica_set, incarnation }) => {
    const own = ranges.filter((one) => one.replica_set === replica_set && one.incarnation === incarnation);
    return (
      at &&
      going.includes(id) &&
      !isCovered(
        at,
        own.map(({ range }) => range),
      )
    );
  });
}
