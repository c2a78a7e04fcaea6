import type { Overview, StoreView } from "../../generated/api";
import { service } from "../api/service";
import { formatBytes, formatGrowth, formatSpace } from "../model/format";
import { usePoll } from "../state/requests";
import { Copyable } from "../ui/Copyable";
import { Card, Facts, Screen } from "../ui/layout";
import { Badge, Loaded, Notice } from "../ui/status";
import { Detailed, UserText } from "../ui/text";
import { DeploymentList } from "./DeploymentList";
import { Protection } from "./Protection";

export function StoresPage() {
  const status = usePoll(service.status);
  return (
    <Screen title="Stores" about="The space that backups take, after compression and deduplication.">
      <Loaded from={status}>{({ store }) => store && <FirstStore store={store} />}</Loaded>
      <DeploymentList
        title="Space by deployment"
        tab="growth"
        totals={totals}
        columns={{
          Snapshots: ({ storage }) => storage && formatBytes(storage.blocks_bytes),
          Oplog: ({ storage }) => storage && formatBytes(storage.oplog_bytes),
          Total: ({ storage }) => formatSpace(storage),
          Growth: ({ storage }) => storage && formatGrowth(storage),
        }}
      />
      {status.data && <Protection status={status.data} />}
      <Card
        title="On a daemon’s host"
        about="These commands need direct access to the store or the key files. Replace the uppercase placeholders."
      >
        <Copyable
          label="Plan a move to another store"
          text="headwater store move --store OLD_STORE --to NEW_STORE --dry-run"
        />
        <Copyable label="Create a master key for encryption" text="headwater key new --to NEW_KEY_FILE" />
      </Card>
    </Screen>
  );
}

function totals({ storage }: Overview) {
  return (
    <Facts
      large
      of={{
        Total: <Detailed detail={formatGrowth(storage)}>{formatSpace(storage)}</Detailed>,
        Snapshots: storage && formatBytes(storage.blocks_bytes),
        Oplog: storage && formatBytes(storage.oplog_bytes),
      }}
    />
  );
}

function FirstStore({ store: { uri, oplog_uri, problems, warning } }: { store: StoreView }) {
  const health = problems.length > 0 ? <Badge tone="bad">failing</Badge> : <Badge tone="good">working</Badge>;
  return (
    <Card title="First store" about="As the daemon that answers sees it." actions={health}>
      <Facts of={{ Address: <UserText>{uri}</UserText>, Oplog: oplog_uri && <UserText>{oplog_uri}</UserText> }} />
      {problems.map((problem) => (
        <Notice key={problem} tone="bad">
          {problem}
        </Notice>
      ))}
      <Notice tone="warning">{warning}</Notice>
    </Card>
  );
}
