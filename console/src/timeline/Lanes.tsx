import type { ScaleTime } from "d3-scale";
import type { Burst, HoldView, Range, SnapshotView } from "../../generated/api";
import { formatCount, formatPoint, type Moment, spaced, toMs } from "../model/format";
import { positionText } from "../model/instant";
import { gapsOf } from "../model/viewport";
import { timeZone } from "../state/preferences";
import { TimeAxis } from "../ui/TimeAxis";
import { isLoss } from "./OperationBadge";

export interface Marks {
  ranges: Range[];
  snapshots: SnapshotView[];
  holds: HoldView[];
  bursts?: Burst[];
}

/** Distances from the top, in pixels. Bursts stand on the bar; snapshots and holds hang below it. */
const Y = { bar: 62, snapshots: 98, holds: 110, axis: 128, bottom: 166 };
const BAR_HEIGHT = 22;
/** The narrowest mark that can be seen and clicked. */
const MARK_PIXELS = 6;

interface Props {
  marks: Marks;
  scale: ScaleTime<number, number>;
  width: number;
  selected?: number;
}

export function Lanes({ marks: { ranges, snapshots, holds, bursts = [] }, scale, width, selected }: Props) {
  // At the closest zoom a year is billions of pixels wide, which browsers do not draw.
  const x = (moment: Moment) => Math.min(Math.max(scale(toMs(moment)), -20), width + 20);
  const extent = (from: Moment, to: Moment) => ({ x: x(from), width: Math.max(x(to) - x(from), MARK_PIXELS) });
  const time = (moment: Moment) => formatPoint(moment, timeZone.value);
  const bar =
    (kind: string, label: string) =>
    ({ from, to }: Range) => (
      <rect key={kind + positionText(from)} class={kind} {...extent(from, to)} y={Y.bar} height={BAR_HEIGHT} rx={4}>
        <title>{`${label} from ${time(from)} to ${time(to)}`}</title>
      </rect>
    );
  const largest = Math.max(1, ...bursts.map((burst) => burst.count));
  // Losses are drawn last, so that ordinary traffic never hides them.
  const layered = bursts.toSorted((a, b) => Number(isLoss(a.operation)) - Number(isLoss(b.operation)));
  return (
    <svg width="100%" height={Y.bottom} aria-hidden="true">
      <TimeAxis scale={scale} width={width} y={Y.axis} />
      <rect class="track" width={width} y={Y.bar} height={BAR_HEIGHT} />
      {ranges.map(bar("range", "Restorable"))}
      {gapsOf(ranges).map(bar("gap", "Gap"))}
      {layered.map(({ operation, namespace, count, before, first, last }, index) => {
        const height = 10 + 38 * (operation === "drop" ? 1 : Math.sqrt(count / largest));
        return (
          <rect
            key={index}
            class={isLoss(operation) ? "loss" : "burst"}
            data-instant={positionText(before)}
            {...extent(first, last)}
            y={Y.bar - 4 - height}
            height={height}
            rx={2}
          >
            <title>{`${formatCount(count)} × ${spaced(operation)} in ${namespace}. A click selects the point in time before it.`}</title>
          </rect>
        );
      })}
      {snapshots.map(
        ({ id, at, damaged, missing, filter }) =>
          at && (
            <circle
              key={id}
              class={damaged || missing ? "loss" : "snapshot"}
              data-instant={id}
              cx={x(at)}
              cy={Y.snapshots}
              r={6}
            >
              <title>{`${damaged ? "Damaged snapshot" : missing ? "Incomplete snapshot" : "Snapshot"} of ${time(at)}${filter ? `, which keeps ${filter}` : ""}`}</title>
            </circle>
          ),
      )}
      {holds.map(({ number, at, reason }) => (
        <path key={number} class="hold" data-instant={positionText(at)} d={`M${x(at)} ${Y.holds}l7 12h-14z`}>
          <title>{`Hold ${number}: ${reason}`}</title>
        </path>
      ))}
      {selected !== undefined && <path class="cursor" d={`M${x(selected)} ${Y.axis}V8l-4 -6h8l-4 6`} />}
    </svg>
  );
}
