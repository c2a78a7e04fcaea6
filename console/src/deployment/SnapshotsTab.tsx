import { useState } from "preact/hooks";
import type { KeepReason, MissingCollections, SnapshotView, Timeline } from "../../generated/api";
import { formatBytes, formatTime, formatZoned, toMs } from "../model/format";
import { parseTime } from "../model/instant";
import { isLastSound } from "../model/losses";
import { DeletionOutlook } from "../pages/TrashPage";
import { useDeployment } from "../state/deployment";
import { timeZone } from "../state/preferences";
import { usePoll } from "../state/requests";
import { deploymentLink } from "../state/route";
import { may } from "../state/session";
import { ActionButton, DialogButton } from "../ui/actions";
import type { FormValues } from "../ui/Form";
import { Choice, Field, TypeToConfirm } from "../ui/fields";
import { Card } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Loaded, Notice } from "../ui/status";
import { Detailed, Time } from "../ui/text";
import { Calendar, dayOf } from "./Calendar";
import { Losses } from "./Losses";

const REASONS: Record<string, string> = { schedule: "scheduled", demand: "on demand", sync: "initial sync" };

/** These reasons only keep a snapshot from expiring: the daemon still deletes it on request. */
const PROTECTIONS: Partial<Record<KeepReason, string>> = {
  in_use: "Delete it although a restore reads it",
  keep: "Delete it although it is marked to be kept",
};

/** A daemon before 0.5.0 sends only these sentences. It may answer during an upgrade, behind a load balancer. */
const FORMER_SENTENCES: Record<string, KeepReason> = {
  "a restore reads it": "in_use",
  "marked to be kept": "keep",
  "a hold keeps it": "hold",
};

function keepReasons({ keep_reasons, kept_because }: SnapshotView): KeepReason[] {
  return keep_reasons ?? kept_because.map((sentence) => FORMER_SENTENCES[sentence] ?? "other");
}

/** Names the tier of a snapshot that has not expired yet. The daemon's “last good one” sounds as if others were bad. */
function retentionText(index: number, snapshot: SnapshotView) {
  const { tiers, kept_because } = snapshot;
  const reason = keepReasons(snapshot)[index];
  if (reason === "last_good") return "it is the newest usable one";
  const tier = tiers.at(-1)?.replace("base", "standard");
  return tier && reason === "not_expired" ? `${tier} retention` : kept_because[index];
}

/** What a snapshot leaves out on purpose. */
function scopeText({ replica_set, filter }: SnapshotView, hasAllMembers: boolean): string {
  return [!hasAllMembers && `only ${replica_set}`, filter && `keeps ${filter}`].filter(Boolean).join(", ");
}

function missingText({ count, names }: MissingCollections): string {
  const more = count > names.length ? ` and ${count - names.length} more` : "";
  return `It lacks ${names.join(", ")}${more}, which were not copied yet.`;
}

export function SnapshotsTab() {
  const { api, showsAll, ofPresent } = useDeployment();
  // The day that is chosen in the calendar. The list has none.
  const [day, setDay] = useState<string>();
  const actions = (
    <>
      <fieldset class="segments" aria-label="View">
        <button type="button" aria-pressed={!day} onClick={() => setDay(undefined)}>
          List
        </button>
        <button
          type="button"
          aria-pressed={Boolean(day)}
          onClick={() => setDay(formatTime(Date.now(), timeZone.value).slice(0, 10))}
        >
          Calendar
        </button>
      </fieldset>
      <ActionButton label="Take snapshot" right="operate" primary action={() => ofPresent(api.takeSnapshot())} />
    </>
  );
  return (
    <Card title="Snapshots" about="Snapshots share unchanged data, so each adds only what is new." actions={actions}>
      <Loaded from={usePoll(api.timeline)}>
        {(timeline) => (
          <>
            {day && <Calendar snapshots={timeline.snapshots} day={day} onDay={setDay} />}
            <Table
              label="Snapshots"
              rows={timeline.snapshots.filter((row) => !day || dayOf(row) === day).reverse()}
              id={(row) => row.replica_set + row.id}
              empty={day ? `There is no snapshot of ${day}.` : "There is no snapshot yet."}
              columns={{
                "Point in time": (row) => (
                  <Detailed detail={row.id}>
                    {row.complete ? <Time of={row.at} /> : <Badge tone="info">being taken</Badge>}{" "}
                    {row.damaged && <Badge tone="bad">damaged</Badge>}
                    {row.missing && <Badge tone="warning">incomplete</Badge>}
                  </Detailed>
                ),
                Size: (row) =>
                  row.complete ? (
                    <Detailed detail={`${formatBytes(row.stored_bytes)} new`}>
                      {formatBytes(row.logical_bytes)}
                    </Detailed>
                  ) : null,
                Reason: (row) => (
                  <Detailed detail={scopeText(row, showsAll(row))}>{REASONS[row.reason] ?? row.reason}</Detailed>
                ),
                Expires: (row) => (
                  <Detailed
                    detail={row.kept_because.map((text, index) => <p key={text}>{retentionText(index, row)}</p>)}
                  >
                    {row.keep ? "never (kept)" : <Time of={row.expires} />}
                  </Detailed>
                ),
              }}
              remark={(row) =>
                row.damaged ??
                (row.missing && missingText(row.missing)) ??
                row.possibly_inconsistent ??
                row.waits_for ??
                (row.differed_until &&
                  "The backup differed from the source until a later repair, possibly in this snapshot too.")
              }
              actions={(row) => row.complete && <Actions snapshot={row} timeline={timeline} />}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Actions({ snapshot, timeline }: { snapshot: SnapshotView; timeline: Timeline }) {
  const { api, name, showsAll } = useDeployment();
  const { id, keep, expires, logical_bytes } = snapshot;
  const reasons = keepReasons(snapshot);
  function setExpiry(values: FormValues) {
    const expires_ms = parseTime(values.text("expires"), timeZone.value);
    if (expires_ms <= Date.now()) throw new Error("This time is in the past. To remove the snapshot now, delete it.");
    return api.changeSnapshot(id, { expires_ms });
  }
  return (
    <>
      {may("restore") && showsAll(snapshot) && (
        <a class="button" href={deploymentLink(name, "restore", { at: id })}>
          Restore
        </a>
      )}
      <KeepButton key={keep} snapshot={snapshot} />
      <DialogButton label="Expiry" title="Change the expiry" submit="Save" right="operate" onSubmit={setExpiry}>
        <Field
          label="Expires"
          name="expires"
          required
          defaultValue={expires ? formatZoned(expires, timeZone.value) : ""}
        />
      </DialogButton>
      <DialogButton
        label="Delete"
        title="Delete the snapshot"
        right="operate"
        danger
        onSubmit={(values) => api.deleteSnapshot(id, values.checked("force"))}
      >
        <p>
          Snapshot {id} ({formatBytes(logical_bytes)} of data) will be deleted.
        </p>
        <Notice tone="bad">
          {reasons.includes("hold") && "A hold keeps it, so the deletion will be rejected. Release the hold first."}
        </Notice>
        <DeletionOutlook />
        <Losses timeline={timeline} going={[id]} />
        {reasons.map((reason) => PROTECTIONS[reason] && <Choice key={reason} required label={PROTECTIONS[reason]} />)}
        {isLastSound(timeline.snapshots, id) && (
          <Choice name="force" required label="Delete the last restorable point of this deployment" />
        )}
        <TypeToConfirm text={id} />
      </DialogButton>
    </>
  );
}

function KeepButton({ snapshot: { id, keep, expires } }: { snapshot: SnapshotView }) {
  const { api } = useDeployment();
  const deletes = keep && expires !== null && toMs(expires) <= Date.now();
  return (
    <DialogButton
      label={keep ? "Release" : "Keep"}
      right="operate"
      danger={deletes}
      onSubmit={() => api.changeSnapshot(id, { keep: !keep })}
    >
      {!keep && <p>Snapshot {id} will stay until it is released, whatever its expiry.</p>}
      {keep && !deletes && (
        <p>
          Snapshot {id} will be deleted once its expiry has passed: <Time of={expires} />.
        </p>
      )}
      {deletes && (
        <>
          <p>
            Snapshot {id} has expired, so it will be deleted at once unless something else keeps it. To prevent that,
            change its expiry first.
          </p>
          <TypeToConfirm text={id} />
        </>
      )}
    </DialogButton>
  );
}
