import { ChevronLeft, ChevronRight } from "lucide-preact";
import type { SnapshotView } from "../../generated/api";
import { counted, formatTime } from "../model/format";
import { timeZone } from "../state/preferences";
import { Badge } from "../ui/status";

const WEEKDAYS = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

export function dayOf(snapshot: SnapshotView) {
  return formatTime(snapshot.at ?? snapshot.created, timeZone.value).slice(0, 10);
}

interface Props {
  snapshots: SnapshotView[];
  /** The chosen day, as `2026-11-22`. Its month is shown. */
  day: string;
  onDay: (day: string) => void;
}

export function Calendar({ snapshots, day, onDay }: Props) {
  const chosen = new Date(day);
  const date = (months: number, dayOfMonth: number) =>
    new Date(Date.UTC(chosen.getUTCFullYear(), chosen.getUTCMonth() + months, dayOfMonth));
  const text = (of: Date) => of.toISOString().slice(0, 10);
  const dates = Array.from({ length: date(1, 0).getUTCDate() }, (_, index) => date(0, index + 1));
  const taken = snapshots.map(dayOf);
  return (
    <>
      <div class="row">
        <button type="button" class="icon" aria-label="Previous month" onClick={() => onDay(text(date(-1, 1)))}>
          <ChevronLeft />
        </button>
        <button type="button" class="icon" aria-label="Next month" onClick={() => onDay(text(date(1, 1)))}>
          <ChevronRight />
        </button>
        <h3 aria-live="polite">
          {chosen.toLocaleDateString("en", { month: "long", year: "numeric", timeZone: "UTC" })}
        </h3>
      </div>
      <div class="calendar">
        {WEEKDAYS.map((weekday) => (
          <small key={weekday}>{weekday}</small>
        ))}
        {dates.map((one) => {
          const name = text(one);
          const count = taken.filter((other) => other === name).length;
          return (
            <button
              key={name}
              type="button"
              style={{ gridColumn: String(one.getUTCDay() || 7) }}
              title={`${name}: ${counted(count, "snapshot")}`}
              aria-pressed={name === day}
              onClick={() => onDay(name)}
            >
              {one.getUTCDate()}
              <span aria-hidden="true">{count > 0 && <Badge tone="info">{String(count)}</Badge>}</span>
            </button>
          );
        })}
      </div>
    </>
  );
}
