import type { ScaleTime } from "d3-scale";
import { formatTime } from "../model/format";
import { timeZone } from "../state/preferences";

/** The width of a date, with space around it. D3 may give up to half again as many ticks as asked for. */
const TICK_PIXELS = 120;
/** Half the width of a date. A tick nearer to an edge has no label, which would be cut off or overlap its neighbour. */
const EDGE_PIXELS = 32;

interface Props {
  scale: ScaleTime<number, number>;
  width: number;
  /** The distance from the top, in pixels. Labels take 38 more. */
  y: number;
}

export function TimeAxis({ scale, width, y }: Props) {
  const ticks = scale
    .ticks(Math.max(2, width / TICK_PIXELS))
    .filter((tick) => tick.getMilliseconds() === 0)
    .map((tick) => {
      const [day, clock] = formatTime(tick.getTime(), timeZone.value).split(" ");
      return { x: scale(tick), day, clock };
    });
  const showsDays = ticks.every(({ clock }) => clock === "00:00:00");
  const labelled = ticks.filter(({ x }) => x >= EDGE_PIXELS && x <= width - EDGE_PIXELS);
  return (
    <>
      <line x2={width} y1={y} y2={y} />
      {ticks.map(({ x }) => (
        <line key={x} x1={x} x2={x} y2={y + 4} />
      ))}
      {labelled.map(({ x, day, clock }, index) => (
        <g key={x} transform={`translate(${x})`} text-anchor="middle">
          <text y={y + 17}>{showsDays ? day : clock}</text>
          {!showsDays && day !== labelled[index - 1]?.day && <text y={y + 31}>{day}</text>}
        </g>
      ))}
    </>
  );
}
