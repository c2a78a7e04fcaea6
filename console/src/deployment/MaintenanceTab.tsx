import { useState } from "preact/hooks";
import { formatBytes } from "../model/format";
import { useDeployment } from "../state/deployment";
import { usePoll } from "../state/requests";
import { ActionButton } from "../ui/actions";
import { Select } from "../ui/fields";
import { Card } from "../ui/layout";
import { Table } from "../ui/lists";
import { Loaded } from "../ui/status";
import { Detailed, Time } from "../ui/text";
import { Verification } from "./Verification";

export function MaintenanceTab() {
  const { members } = useDeployment();
  const [member = members[0], setMember] = useState<string>();
  if (!member) return <p class="card empty">Nothing is stored yet.</p>;
  return (
    <>
      {members.length > 1 && (
        <Select<string>
          label="Replica set"
          options={Object.fromEntries(members.map((name) => [name, name]))}
          value={member}
          onValue={setMember}
        />
      )}
      <Verification key={member} member={member} />
      <Grooming />
    </>
  );
}

function Grooming() {
  const { api } = useDeployment();
  const actions = (
    <>
      <ActionButton label="Dry run" right="operate" action={() => api.groom({ dry_run: true })} />
      <ActionButton label="Reclaim space" right="operate" action={() => api.groom({})} />
    </>
  );
  return (
    <Card title="Grooming" about="A groom frees the space of data that no snapshot needs any more." actions={actions}>
      <Loaded from={usePoll(api.grooms)}>
        {(grooms) => (
          <Table
            label="Grooming"
            rows={grooms}
            id={(groom) => groom.replica_set}
            empty="Nothing is stored yet."
            remark={(groom) => groom.last?.error}
            columns={{
              "Replica set": (groom) => groom.replica_set,
              Stored: ({ next }) => next && formatBytes(next.stored_bytes),
              "Last groom": ({ last }) =>
                last && (
                  <Detailed
                    detail={`${last.dry_run ? "would free" : "freed"} ${formatBytes(Math.max(0, last.bytes_before - last.bytes_after))}`}
                  >
                    <Time of={last.ended} />
                  </Detailed>
                ),
              Next: ({ asked, next }) => (asked ? "requested" : next && (next.due ? "due now" : "not needed now")),
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}
