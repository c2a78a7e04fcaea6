import { useState } from "preact/hooks";
import type { ScheduleChange, ScheduleView } from "../../generated/api";
import { counted, formatSpan, formatZoned, toMs } from "../model/format";
import { useDeployment } from "../state/deployment";
import { timeZone } from "../state/preferences";
import { useLoad, usePoll } from "../state/requests";
import { may } from "../state/session";
import { Form } from "../ui/Form";
import { Choice, Field, TypeToConfirm } from "../ui/fields";
import { Card } from "../ui/layout";
import { Loaded, Notice } from "../ui/status";

const RETENTION = [
  ["point_in_time_window_hours", "Point-in-time window (hours)"],
  ["snapshot_retention_days", "Keep every snapshot (days)"],
  ["daily_snapshot_retention_days", "Keep daily snapshots (days)"],
  ["weekly_snapshot_retention_weeks", "Keep weekly snapshots (weeks)"],
  ["monthly_snapshot_retention_months", "Keep monthly snapshots (months)"],
  ["yearly_snapshot_retention_years", "Keep yearly snapshots (years)"],
] as const;

export function ScheduleTab() {
  const { api } = useDeployment();
  return <Loaded from={usePoll(() => api.schedule())}>{(saved) => <Editor saved={saved} />}</Loaded>;
}

function Editor({ saved }: { saved: ScheduleView }) {
  const { api } = useDeployment();
  // Only the fields that the user has touched are sent, so that a colleague's change of others stays.
  const [change, setChange] = useState<ScheduleChange>();
  const [wasSaved, setSaved] = useState(false);
  const preview = useLoad(() => api.schedule(change), change);
  async function save() {
    await api.setSchedule(change ?? {});
    setChange(undefined);
    setSaved(true);
  }
  const fields = <Fields saved={saved} onChange={(more) => setChange({ ...change, ...more })} />;
  return (
    <div class="pair wide-first">
      <Card title="Schedule and retention" about="Existing snapshots keep their expiry. 0 disables a tier.">
        {may("operate") ? (
          <Form submit="Save schedule" onSubmit={save}>
            {fields}
            {change && <Consequences saved={saved} change={change} planned={preview.data} />}
            <Notice tone="good">{wasSaved && !change && "The schedule is saved."}</Notice>
          </Form>
        ) : (
          fields
        )}
      </Card>
      <Card title="Next snapshots" about={change && "A preview: the change is not saved yet."}>
        <Loaded from={preview}>
          {({ next }) => (
            <ol class="upcoming">
              {next.map((time) => (
                <li key={time}>
                  {formatZoned(time, timeZone.value)}
                  <small>in {formatSpan(Math.max(0, toMs(time) - Date.now()) / 1000)}</small>
                </li>
              ))}
            </ol>
          )}
        </Loaded>
      </Card>
    </div>
  );
}

function Fields({ saved, onChange }: { saved: ScheduleView; onChange: (change: ScheduleChange) => void }) {
  const { isSharded } = useDeployment();
  return (
    <fieldset class="pair" aria-label="Schedule" disabled={!may("operate")}>
      <Field
        label="Interval (minutes)"
        type="number"
        required
        min={1}
        step="any"
        defaultValue={String(saved.interval_seconds / 60)}
        onValue={(text) => onChange({ interval_seconds: Math.round(Number(text) * 60) })}
      />
      <Field
        label="Aligned to (HH:MM)"
        required
        defaultValue={saved.reference}
        onValue={(reference) => onChange({ reference })}
      />
      <Field
        label="Time zone"
        required
        placeholder="Europe/Berlin"
        defaultValue={saved.zone}
        onValue={(zone) => onChange({ zone })}
      />
      {RETENTION.map(([name, label]) => (
        <Field
          key={name}
          label={label}
          type="number"
          required
          min={0}
          defaultValue={String(saved[name])}
          onValue={(text) => onChange({ [name]: Number(text) })}
        />
      ))}
      {isSharded && (
        <Choice
          label="Stop the balancer during a snapshot"
          defaultChecked={saved.stop_balancer}
          onChange={(event) => onChange({ stop_balancer: event.currentTarget.checked })}
        />
      )}
    </fieldset>
  );
}

function Consequences({
  saved,
  change,
  planned,
}: {
  saved: ScheduleView;
  change: ScheduleChange;
  planned?: ScheduleView;
}) {
  const { name } = useDeployment();
  // This does not wait for the preview, since Enter can send the form before that arrives.
  const hours = change.point_in_time_window_hours ?? saved.point_in_time_window_hours;
  const shrinks = hours < saved.point_in_time_window_hours;
  const going = planned?.snapshots.filter((snapshot) => snapshot.complete && snapshot.kept_because.length === 0) ?? [];
  return (
    <>
      <Notice tone="warning">
        {shrinks &&
          `The window shrinks to ${counted(hours, "hour")}. Older oplog will be deleted once this change has left the trash.`}
      </Notice>
      <Notice tone="warning">
        {going.length > 0 && `These snapshots will be deleted: ${going.map(({ id }) => id).join(", ")}.`}
      </Notice>
      {(shrinks || going.length > 0) && <TypeToConfirm text={name} />}
    </>
  );
}
