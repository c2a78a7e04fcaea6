import { useState } from "preact/hooks";
import type { ChangesRequest } from "../../generated/api";
import { collect } from "../api/lines";
import { formatBytes, formatSpace, formatSpan, spaced } from "../model/format";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { deploymentLink, parameter } from "../state/route";
import { may } from "../state/session";
import { Card } from "../ui/layout";
import { Table } from "../ui/lists";
import { Loaded, Remarks, StateBadge } from "../ui/status";
import { Detailed, Time } from "../ui/text";
import { Bursts, ChangeSearch } from "./changes";
import { Incidents } from "./Incidents";
import { InstantPicker } from "./InstantPicker";

export function TimelineTab() {
  const { api, name, view } = useDeployment();
  const [text, setText] = useState(parameter("at") ?? "latest");
  const [search, setSearch] = useState<ChangesRequest>({});
  const mayRead = may("restore") && view.replica_sets.some((set) => set.restorable || set.last_snapshot);
  // Changes are not polled: each search reads the oplog, and is recorded in the audit log.
  const changes = useLoad(
    async (abort) => (mayRead ? collect(api.changes({ ...search, find_incidents: true }, abort)) : undefined),
    [search, mayRead],
  );
  const link = (tab: string) => deploymentLink(name, tab, { at: text });
  function searchAgain(request: ChangesRequest) {
    setSearch(request);
    changes.retry();
  }
  const actions = mayRead && (
    <>
      <a class="button" href={link("browse")}>
        Browse this point
      </a>
      <a class="button primary" href={link("restore")}>
        Restore this point
      </a>
    </>
  );
  return (
    <>
      <Card title="Restorable window" actions={actions}>
        <InstantPicker text={text} onText={setText} bursts={changes.data?.burst} />
      </Card>
      {mayRead && (
        <Card
          title="Changes"
          about="Incidents, then drops, renames and the largest bursts, by default of the last hour. In the table, Undo reverts one row or the selected ones; the other actions start from the point in time before a row."
        >
          <ChangeSearch onSearch={searchAgain} />
          <Loaded from={changes.busy ? { busy: true, retry: changes.retry } : changes}>
            {(found) => (
              <>
                <Remarks of={found?.remark} />
                <Incidents of={found?.incident ?? []} />
                <Bursts bursts={found?.burst ?? []} search={search} />
              </>
            )}
          </Loaded>
        </Card>
      )}
      <ReplicaSets />
    </>
  );
}

function ReplicaSets() {
  const { view } = useDeployment();
  return (
    <Card title="Replica sets">
      <Table
        label="Replica sets"
        rows={view.replica_sets}
        id={(set) => set.name}
        empty="No agent has reached the source yet."
        columns={{
          Name: (set) => (
            <Detailed detail={set.role ?? (set.server_version && `MongoDB ${set.server_version}`)}>{set.name}</Detailed>
          ),
          State: ({ state, phase, scan }) => (
            <>
              {state && <StateBadge state={state} />}
              {phase !== "complete" && (
                <small>
                  {spaced(phase)}
                  {scan && `, ${formatBytes(scan.bytes)} of about ${formatBytes(scan.bytes_estimated)}`}
                </small>
              )}
            </>
          ),
          "Oldest point": (set) => <Time of={set.restorable?.from} />,
          "Newest point": (set) => <Time of={set.restorable?.to} />,
          Lag: (set) => (set.lag_seconds === null ? null : formatSpan(set.lag_seconds)),
          Space: (set) => formatSpace(set.storage),
        }}
      />
    </Card>
  );
}
