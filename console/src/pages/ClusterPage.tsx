import type { ClusterView, NodeView } from "../../generated/api";
import { service } from "../api/service";
import { counted, formatSpan } from "../model/format";
import { usePoll } from "../state/requests";
import { ActionButton, DialogButton } from "../ui/actions";
import { Copyable } from "../ui/Copyable";
import { TypeToConfirm } from "../ui/fields";
import { Card, Screen } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Loaded, Notice } from "../ui/status";
import { Detailed, UserText } from "../ui/text";

export function ClusterPage() {
  return (
    <Screen title="Cluster" about="The daemons that store backups and carry out restores.">
      <Loaded from={usePoll(service.cluster)}>{(cluster) => <Nodes cluster={cluster} />}</Loaded>
      <Card title="On a daemon’s host" about="These commands need the store itself. Replace the capitals.">
        <Copyable
          label="Add a daemon"
          text={`headwater daemon --join ${location.host} --listen 0.0.0.0:7480 --advertise HOST:7480 --store STORE --cluster-key cluster.key`}
        />
        <Copyable
          label="Plan the recovery after every daemon is lost"
          text="headwater cluster recover --store STORE --dir FOLDER --dry-run"
        />
      </Card>
    </Screen>
  );
}

function tolerance(nodes: NodeView[]) {
  const voters = nodes.filter((node) => node.voter);
  const spare = voters.filter((node) => node.answers).length - Math.floor(voters.length / 2) - 1;
  if (spare < 0) return "no majority of the nodes answers";
  return spare ? `backups survive the failure of ${counted(spare, "node")}` : "backups stop if a node fails";
}

function Nodes({ cluster: { cluster, nodes, upgrade } }: { cluster: ClusterView }) {
  return (
    <Card title="Nodes" about={`Cluster ${cluster}: ${tolerance(nodes)}.`}>
      <Notice tone="info">
        {upgrade && `The upgrade to ${upgrade.version} waits for these nodes: ${upgrade.waits_for.join(", ")}.`}
      </Notice>
      <Table
        label="Nodes"
        rows={nodes}
        id={(node) => node.id}
        empty="The cluster has no nodes."
        columns={{
          Node: (node) => <Detailed detail={node.address}>Node {node.id}</Detailed>,
          State: state,
          Role: (node) => (node.leader ? "leader" : node.voter ? "follower" : "joining"),
          Version: (node) => node.version,
          "Replica sets": (node) => <UserText>{node.replica_sets.join(", ") || "–"}</UserText>,
        }}
        actions={({ id, draining }) => (
          <>
            <ActionButton
              label={draining ? "Return to work" : "Drain"}
              right="administer"
              action={() => (draining ? service.addNode(id) : service.drainNode(id))}
            />
            <DialogButton
              label="Remove"
              title={`Remove node ${id}`}
              right="administer"
              danger
              onSubmit={() => service.removeNode(id)}
            >
              <p>
                The node will leave the cluster permanently. Afterwards{" "}
                {tolerance(nodes.filter((node) => node.id !== id))}.
              </p>
              <TypeToConfirm text={String(id)} />
            </DialogButton>
          </>
        )}
      />
    </Card>
  );
}

function state(node: NodeView) {
  if (!node.answers) return <Badge tone="bad">{`silent for ${formatSpan(node.silent_ms / 1000)}`}</Badge>;
  if (node.leaving || node.draining) return <Badge tone="warning">{node.leaving ? "stopping" : "drained"}</Badge>;
  return <Badge tone="good">healthy</Badge>;
}
