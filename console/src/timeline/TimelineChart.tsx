import { scaleTime, scaleUtc } from "d3-scale";
import { useRef } from "preact/hooks";
import { formatZoned, toMs } from "../model/format";
import { positionText } from "../model/instant";
import { type Viewport, zoomed } from "../model/viewport";
import { timeZone } from "../state/preferences";
import { useWidth } from "../ui/useWidth";
import { Lanes, type Marks } from "./Lanes";

/** A pointer that moves less than this clicks, and does not drag. */
const DRAG_PIXELS = 4;
/** An arrow key moves by this part of what is visible. */
const KEY_STEP = 1 / 50;

interface Props {
  marks: Marks;
  viewport: Viewport;
  onViewport: (viewport: Viewport) => void;
  selected?: number;
  onSelect: (instant: string) => void;
}

/** The timeline as a slider for pointer and keyboard. `Lanes` draws it. */
export function TimelineChart({ marks, viewport, onViewport, selected, onSelect }: Props) {
  const [element, width] = useWidth();
  const press = useRef<{ x: number; from: number; instant?: string | null; isDrag?: boolean } | undefined>(undefined);
  const [from, to] = viewport;
  const length = to - from;
  const current = selected ?? to;
  const scale = (timeZone.value === "utc" ? scaleUtc : scaleTime)(viewport, [0, width]);
  const timeAt = (event: MouseEvent) =>
    scale.invert(event.clientX - (element.current?.getBoundingClientRect().left ?? 0)).getTime();

  function select(ms: number) {
    const newest = marks.ranges.at(-1)?.to;
    const time = newest ? Math.min(ms, toMs(newest)) : ms;
    // The last stored second may not be over, so it is named by its last entry.
    onSelect(newest && time === toMs(newest) ? positionText(newest) : formatZoned(time, timeZone.value));
    if (time < from || time > to) onViewport(zoomed(viewport, length, time));
  }

  function onKeyDown(event: KeyboardEvent) {
    const step = event.shiftKey ? 1000 : Math.max(1000, length * KEY_STEP);
    const action = {
      ArrowLeft: () => select(current - step),
      ArrowRight: () => select(current + step),
      Home: () => select(toMs(marks.ranges[0]?.from ?? from)),
      End: () => select(toMs(marks.ranges.at(-1)?.to ?? to)),
      "+": () => onViewport(zoomed(viewport, length / 2, current)),
      "-": () => onViewport(zoomed(viewport, length * 2, current)),
    }[event.key];
    if (!action || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    action();
  }

  function onPointerDown(event: PointerEvent) {
    if (event.button !== 0) return;
    press.current = { x: event.clientX, from, instant: (event.target as Element).getAttribute("data-instant") };
    element.current?.setPointerCapture(event.pointerId);
  }

  function onPointerMove(event: PointerEvent) {
    const start = press.current;
    if (!start || !event.buttons) return;
    start.isDrag ||= Math.abs(event.clientX - start.x) >= DRAG_PIXELS;
    const first = start.from - ((event.clientX - start.x) / width) * length;
    if (start.isDrag) onViewport([first, first + length]);
  }

  function onPointerUp(event: PointerEvent) {
    const start = press.current;
    press.current = undefined;
    if (!start || start.isDrag) return;
    if (start.instant) onSelect(start.instant);
    else select(timeAt(event));
  }

  function onWheel(event: WheelEvent) {
    if (!event.ctrlKey) return;
    event.preventDefault();
    onViewport(zoomed(viewport, length * 1.005 ** event.deltaY, timeAt(event)));
  }

  return (
    <div class="field">
      <div
        ref={element}
        class="timeline"
        role="slider"
        tabIndex={0}
        aria-label="Timeline"
        aria-valuemin={Math.round(from)}
        aria-valuemax={Math.round(to)}
        aria-valuenow={Math.round(current)}
        aria-valuetext={formatZoned(current, timeZone.value)}
        {...{ onKeyDown, onPointerDown, onPointerMove, onPointerUp, onWheel }}
      >
        <Lanes marks={marks} scale={scale} width={width} selected={selected} />
      </div>
      <div class="heading">
        <ul class="legend" aria-label="Legend">
          <li class="range">Restorable</li>
          <li class="gap">Gap</li>
          <li class="snapshot">Snapshot</li>
          <li class="hold">Hold</li>
          {marks.bursts && (
            <>
              <li class="burst">Changes</li>
              <li class="loss">Deletes and drops</li>
            </>
          )}
        </ul>
        <small>Click or ← → selects · drag moves · + − zooms</small>
      </div>
    </div>
  );
}
