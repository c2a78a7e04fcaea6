import type { Timeline } from "../../generated/api";
import { counted } from "../model/format";
import { lostPoints, lostRanges } from "../model/losses";
import { Notice } from "../ui/status";
import { Time } from "../ui/text";

/** Says what can no longer be restored without the snapshots in `going`. */
export function Losses({ timeline, going }: { timeline: Timeline; going: string[] }) {
  const lost = lostRanges(timeline, going);
  const [point, ...further] = lostPoints(timeline, going);
  if (lost.length === 0 && !point) return <Notice tone="info">The point-in-time window stays as it is.</Notice>;
  return (
    <Notice tone="warning">
      <p>These points in time can no longer be restored afterwards:</p>
      {lost.map(({ replica_set, range }, index) => (
        <p key={index}>
          {replica_set} from <Time of={range.from} /> to <Time of={range.to} />
        </p>
      ))}
      {point && (
        <p>
          {point.replica_set} at <Time of={point.at} />
          {further.length > 0 && `, and those of ${counted(further.length, "further snapshot")}`}
        </p>
      )}
    </Notice>
  );
}
