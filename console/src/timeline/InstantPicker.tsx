import { ZoomIn, ZoomOut } from "lucide-preact";
import { useState } from "preact/hooks";
import type { At, Burst } from "../../generated/api";
import { formatCount, formatPoint, type Moment, spaced, toMs } from "../model/format";
import { INSTANT_EXAMPLES, positionText } from "../model/instant";
import { fitted, isCovered, locate, type Viewport, ZOOM_LEVELS, zoomed } from "../model/viewport";
import { useDeployment } from "../state/deployment";
import { usePoll } from "../state/requests";
import { Field } from "../ui/fields";
import { Facts } from "../ui/layout";
import { Badge, Loaded } from "../ui/status";
import { UserText } from "../ui/text";
import type { Marks } from "./Lanes";
import { TimelineChart } from "./TimelineChart";

interface Props {
  /** The instant, as it is typed. */
  text: string;
  onText: (text: string) => void;
  bursts?: Burst[];
}

/** Lets the user click an instant on the timeline, or type it. */
export function InstantPicker(props: Props) {
  const { api, isSharded, showsAll } = useDeployment();
  return (
    <Loaded from={usePoll(() => Promise.all([api.timeline(), api.holds(), Date.now()]))}>
      {([{ ranges, whole_cluster, snapshots }, { holds }, now]) => (
        <Picker
          {...props}
          now={now}
          marks={{
            ranges: isSharded ? whole_cluster : ranges.map(({ range }) => range),
            snapshots: snapshots.filter(showsAll),
            holds,
            bursts: props.bursts,
          }}
        />
      )}
    </Loaded>
  );
}

function Picker({ text, onText, marks, now }: Props & { marks: Marks; now: number }) {
  const [moved, setViewport] = useState<Viewport>();
  const { readInstant } = useDeployment();
  const restorable = [
    ...marks.ranges,
    ...marks.snapshots.flatMap(({ at, damaged }) => (at && !damaged ? { from: at, to: at } : [])),
  ];
  if (restorable.length === 0)
    return <p class="empty">Nothing can be restored yet. The first point in time appears after the initial sync.</p>;

  const viewport =
    moved ??
    fitted([
      now,
      ...(marks.ranges.length ? marks.ranges : restorable).flatMap(({ from, to }) => [toMs(from), toMs(to)]),
    ]);
  const { moment, problem } = read(text, marks, readInstant);
  const selected = moment === undefined ? undefined : toMs(moment);
  const burst = marks.bursts?.find(({ before }) => positionText(before) === text);
  const length = viewport[1] - viewport[0];
  const zoom = (to: number) => setViewport(zoomed(viewport, to, selected ?? viewport[0] + length / 2));
  return (
    <>
      <fieldset class="segments" aria-label="Zoom">
        <button type="button" aria-pressed={!moved} onClick={() => setViewport(undefined)}>
          Window
        </button>
        {Object.entries(ZOOM_LEVELS).map(([name, ms]) => (
          <button key={name} type="button" aria-pressed={Math.round(length) === ms} onClick={() => zoom(ms)}>
            {name}
          </button>
        ))}
        <button type="button" aria-label="Zoom out" onClick={() => zoom(length * 2)}>
          <ZoomOut />
        </button>
        <button type="button" aria-label="Zoom in" onClick={() => zoom(length / 2)}>
          <ZoomIn />
        </button>
      </fieldset>
      <TimelineChart marks={marks} viewport={viewport} onViewport={setViewport} selected={selected} onSelect={onText} />
      <div class="pair">
        <Field label="Point in time" required value={text} onValue={onText} hint={`For example ${INSTANT_EXAMPLES}`} />
        <div class="readout" role="status">
          {moment === undefined ? (
            problem
          ) : (
            <Facts
              of={{
                Local: formatPoint(moment, "local"),
                UTC: formatPoint(moment, "utc"),
                "Just before": burst && (
                  <UserText>{`${formatCount(burst.count)} × ${spaced(burst.operation)} in ${burst.namespace}`}</UserText>
                ),
                Includes: typeof moment === "number" && "all changes of that second",
                State: isCovered(moment, restorable) ? (
                  <Badge tone="good">restorable</Badge>
                ) : (
                  <Badge tone="warning">outside the window</Badge>
                ),
              }}
            />
          )}
        </div>
      </div>
    </>
  );
}

function read(
  text: string,
  { ranges, snapshots }: Marks,
  readInstant: (text: string) => At,
): { moment?: Moment; problem?: string } {
  try {
    const moment = locate(readInstant(text), ranges, snapshots);
    return moment === undefined ? { problem: "The timeline has no such point in time." } : { moment };
  } catch (error) {
    return { problem: (error as Error).message };
  }
}
