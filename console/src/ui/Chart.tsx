import { scaleTime, scaleUtc } from "d3-scale";
import { useState } from "preact/hooks";
import { formatTime } from "../model/format";
import type { Bar } from "../model/history";
import { timeZone } from "../state/preferences";
import { Card } from "./layout";
import { TimeAxis } from "./TimeAxis";
import { useWidth } from "./useWidth";

/** Distances from the top, in pixels. */
const Y = { top: 24, axis: 140, bottom: 178 };
/** Fewer bars than this are drawn among empty ones, so that a single day does not fill the chart. */
const LEAST_BARS = 7;

interface Props {
  title: string;
  about: string;
  bars: Bar[];
  format: (value: number) => string;
  /** Whether the bars are days, which stand apart. Otherwise they form one area. */
  isDaily?: boolean;
}

/** Values over time. The pointer shows that of one bar; without it, the newest is shown. */
export function Chart({ title, about, bars, format, isDaily }: Props) {
  const [element, width] = useWidth();
  const [pointedAt, setPointedAt] = useState<number>();
  const [first, last] = [bars[0], bars.at(-1)];
  const end = last?.to ?? 0;
  const start = Math.min(first?.from ?? 0, isDaily && last ? end - LEAST_BARS * (end - last.from) : end - 1000);
  const scale = (timeZone.value === "utc" ? scaleUtc : scaleTime)([start, end], [0, width]);
  const most = bars.reduce((most, { value }) => Math.max(most, value), 0);
  const y = (value: number) => Y.axis - ((Y.axis - Y.top) * value) / (most || 1);
  const gap = isDaily ? 2 : 0;
  const outline = ({ from, to, value }: Bar) =>
    `M${scale(from) + gap} ${Y.axis}V${y(value)}H${scale(to) - gap}V${Y.axis}z`;
  const shown = bars.findLast(({ from }) => from <= (pointedAt ?? end)) ?? first;
  const when = shown && formatTime(shown.from, timeZone.value).slice(0, isDaily ? 10 : undefined);
  return (
    <Card title={title} about={about}>
      <p>
        {shown ? <strong>{format(shown.value)}</strong> : "Nothing is stored yet."} <span class="muted">{when}</span>
      </p>
      <div
        class="timeline chart"
        ref={element}
        role="img"
        aria-label={`${title}: at most ${format(most)}`}
        onPointerMove={({ clientX, currentTarget }) =>
          setPointedAt(scale.invert(clientX - currentTarget.getBoundingClientRect().left).getTime())
        }
        onPointerLeave={() => setPointedAt(undefined)}
      >
        <svg width="100%" height={Y.bottom} aria-hidden="true">
          {shown && (
            <>
              <TimeAxis scale={scale} width={width} y={Y.axis} />
              <line x2={width} y1={Y.top} y2={Y.top} />
              <path class="snapshot" d={bars.map(outline).join("")} />
              {pointedAt !== undefined && <path class="hold" d={outline(shown)} />}
              <text x={6} y={Y.top - 6}>
                {format(most)}
              </text>
            </>
          )}
        </svg>
      </div>
    </Card>
  );
}
