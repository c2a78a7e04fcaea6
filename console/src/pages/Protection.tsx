import type { CopyView, LocksView, Status } from "../../generated/api";
import { Card } from "../ui/layout";
import { Table } from "../ui/lists";
import { Notice } from "../ui/status";
import { Time } from "../ui/text";

/** The second copies, and the object locks of all stores. */
export function Protection({ status: { copies = [], locks = [] } }: { status: Status }) {
  return (
    <>
      {copies.map((copy) => (
        <Copy key={copy.name} copy={copy} />
      ))}
      {locks.length > 0 && <Locks locks={locks} />}
    </>
  );
}

function Copy({ copy }: { copy: CopyView }) {
  return (
    <Card title={`Second copy ${copy.name}`} about={copy.store}>
      <Notice tone="warning">{copy.problem}</Notice>
      <Table
        label={`Replica sets in ${copy.name}`}
        rows={copy.replica_sets}
        id={(set) => set.name}
        empty="Nothing is backed up yet."
        remark={(set) =>
          set.problem ?? (set.lacking && `It lacks the kept or held snapshots ${set.lacking.join(", ")}.`)
        }
        columns={{
          "Replica set": (set) => <span class="name">{set.name}</span>,
          Snapshots: (set) => set.snapshots,
          "Oldest snapshot": (set) => <Time of={set.restorable_from} />,
          "Restorable to": (set) => (set.restorable_to ? <Time of={set.restorable_to} /> : "nothing yet"),
        }}
      />
    </Card>
  );
}

function Locks({ locks }: { locks: LocksView[] }) {
  return (
    <Card title="Object locks" about="No lock of a backup ends before this date.">
      <Table
        label="Object locks"
        rows={locks}
        id={(lock) => locks.indexOf(lock)}
        empty="No locks are extended."
        columns={{
          Store: (lock) => <span class="name">{lock.store}</span>,
          Mode: (lock) => lock.mode,
          "Locked until": (lock) => (lock.until ? <Time of={lock.until} /> : "not known"),
        }}
      />
    </Card>
  );
}
