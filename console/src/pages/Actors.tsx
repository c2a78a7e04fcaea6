import { useState } from "preact/hooks";
import type { ActorState, ActorView, NodeActors } from "../../generated/api";
import { service } from "../api/service";
import { usePoll } from "../state/requests";
import { Choice } from "../ui/fields";
import { Card } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Loaded, Notice, type Tone } from "../ui/status";
import { UserText } from "../ui/text";

const TONES: Partial<Record<ActorState, Tone>> = {
  failing: "bad",
  restarting: "bad",
  stalled: "bad",
  fenced: "warning",
};
/** The trees of a thousand deployments have more than a megabyte. */
const POLL_MS = 10_000;

interface Row extends ActorView {
  node: number;
}

export function Actors() {
  const loading = usePoll(service.actors, null, POLL_MS);
  return (
    <Card title="Actors" about="The supervision tree of each node. An actor that fails is rebuilt.">
      <Loaded from={loading}>{(nodes) => <Trees nodes={nodes} />}</Loaded>
    </Card>
  );
}

function Trees({ nodes }: { nodes: NodeActors[] }) {
  const [showsAll, setShowsAll] = useState(false);
  const all = nodes.flatMap(({ node, actors }) => actors.map((actor): Row => ({ ...actor, node })));
  const rows = all.map((row, at) => ({ ...row, at })).filter((row) => showsAll || row.last_error || TONES[row.state]);
  return (
    <>
      {nodes.map(({ node, error }) => (
        <Notice key={node} tone="warning">
          {error && `Node ${node} is not shown: ${error}.`}
        </Notice>
      ))}
      <Choice label="Show the whole tree" checked={showsAll} onChange={() => setShowsAll(!showsAll)} />
      <Table
        label="Actors"
        rows={rows}
        id={(row) => row.at}
        empty={`None of the ${all.length} actors has failed.`}
        columns={{
          Node: (row) => row.node,
          Actor: (row) => <span style={{ paddingInlineStart: `${showsAll ? row.depth : 0}em` }}>{row.name}</span>,
          For: (row) => <UserText>{row.replica_set ?? row.deployment ?? "–"}</UserText>,
          State: (row) => <Badge tone={TONES[row.state]}>{row.state}</Badge>,
          Restarts: (row) => row.restarts,
        }}
        remark={(row) => row.last_error && `Last error, at ${row.last_error_at}: ${row.last_error}`}
      />
    </>
  );
}
