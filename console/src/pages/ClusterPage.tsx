import type { ClusterView, InabilityView, NodeView } from "../../generated/api";
import { service } from "../api/service";
import { counted, formatSpan } from "../model/format";
import { usePoll } from "../state/requests";
import { may } from "../state/session";
import { ActionButton, DialogButton } from "../ui/actions";
import { Copyable } from "../ui/Copyable";
import { TypeToConfirm } from "../ui/fields";
import { Card, Screen } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Loaded, Notice } from "../ui/status";
import { Detailed, UserText } from "../ui/text";
import { Actors } from "./Actors";
import { Doctor } from "./Doctor";

export function ClusterPage() {
  const loading = usePoll(service.cluster);
  // The address in the browser may be that of a tunnel or a proxy, which no daemon can join.
  const address = loading.data?.nodes.find((node) => node.answers)?.address ?? "FIRST_HOST:7480";
  return (
    <Screen title="Cluster" about="The daemons that store backups and carry out restores.">
      <Loaded from={loading}>{(cluster) => <Nodes cluster={cluster} />}</Loaded>
      <Inabilities of={loading.data?.unable ?? []} />
      <Actors />
      {may("administer") && <Doctor />}
      <Card
        title="On a daemon’s host"
        about="These commands need direct access to the store. Replace the uppercase placeholders."
      >
        <Copyable
          label="Add a daemon"
          text={`headwater daemon --join ${address} --listen 0.0.0.0:7480 --advertise HOST:7480 --store STORE --cluster-key cluster.key`}
        />
        <Copyable
          label="Plan the recovery after every daemon is lost"
          text="headwater cluster recover --store STORE --dir DIR --dry-run"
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

function Nodes({ cluster: { cluster, node: serving, nodes, upgrade, unable = [] } }: { cluster: ClusterView }) {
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
          State: (node) => state(node, unable),
          Role: (node) => (node.leader ? "leader" : node.voter ? "voter" : "joining"),
          Version: (node) => node.version,
          "Replica sets": (node) => <UserText>{node.replica_sets.join(", ") || "–"}</UserText>,
        }}
        actions={(node) => (
          <Actions node={node} others={nodes.filter((other) => other !== node)} servesPage={node.id === serving} />
        )}
      />
    </Card>
  );
}

function Inabilities({ of }: { of: InabilityView[] }) {
  if (of.length === 0) return null;
  return (
    <Card title="Unable to work" about="These processes run, and lack something. Their work goes to one that has it.">
      <Table
        label="Unable to work"
        rows={of}
        id={(unable) => `${unable.process} ${unable.need}`}
        empty="Every process has what it needs."
        columns={{
          Process: (unable) => <UserText>{unable.process}</UserText>,
          Lacks: (unable) => <UserText>{unable.need}</UserText>,
          For: (unable) => formatSpan(unable.lasts_seconds),
          Reason: (unable) => <UserText>{unable.reason}</UserText>,
        }}
      />
    </Card>
  );
}

function Actions({ node, others, servesPage }: { node: NodeView; others: NodeView[]; servesPage: boolean }) {
  const { id, draining } = node;
  const undrain = draining && (
    <ActionButton label="Return to service" right="administer" action={() => service.addNode(id)} />
  );
  if (others.length === 0) return <>{undrain}</>;
  return (
    <>
      {undrain || (
        <DialogButton
          label="Drain"
          title={`Drain node ${id}`}
          right="administer"
          onSubmit={() => service.drainNode(id)}
        >
          <p>The node hands its replica sets to the other nodes, and stays in the cluster.</p>
        </DialogButton>
      )}
      <DialogButton
        label="Remove"
        title={`Remove node ${id}`}
        right="administer"
        danger
        onSubmit={() => service.removeNode(id)}
      >
        <p>
          The node at {node.address} will leave the cluster permanently. Afterwards {tolerance(others)}.
        </p>
        <Notice tone="warning">
          {node.answers && node.replica_sets.length > 0 && "The node still has replica sets. Drain it first."}
        </Notice>
        <Notice tone="warning">
          {servesPage && "This node serves the page. Open the console of another node afterwards."}
        </Notice>
        <TypeToConfirm text={String(id)} />
      </DialogButton>
    </>
  );
}

function state(node: NodeView, unable: InabilityView[]) {
  if (!node.answers) return <Badge tone="bad">{`silent for ${formatSpan(node.silent_ms / 1000)}`}</Badge>;
  if (node.leaving) return <Badge tone="warning">stopping</Badge>;
  if (node.draining) return <Badge tone="warning">{node.replica_sets.length > 0 ? "draining" : "drained"}</Badge>;
  if (unable.some((one) => one.node === node.id)) return <Badge tone="bad">unable</Badge>;
  return <Badge tone="good">healthy</Badge>;
}
