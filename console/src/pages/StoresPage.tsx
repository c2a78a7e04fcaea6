import type { Overview } from "../../generated/api";
import { formatBytes, formatGrowth, formatSpace } from "../model/format";
import { Copyable } from "../ui/Copyable";
import { Card, Facts, Screen } from "../ui/layout";
import { Detailed } from "../ui/text";
import { DeploymentList } from "./DeploymentList";
import { Protection } from "./Protection";

export function StoresPage() {
  return (
    <Screen title="Stores" about="The space that backups take, after compression and deduplication.">
      <DeploymentList
        title="Space by deployment"
        tab="maintenance"
        totals={totals}
        columns={{
          Snapshots: ({ storage }) => storage && formatBytes(storage.blocks_bytes),
          Oplog: ({ storage }) => storage && formatBytes(storage.oplog_bytes),
          Total: ({ storage }) => formatSpace(storage),
          Growth: ({ storage }) => storage && formatGrowth(storage),
        }}
      />
      <Protection />
    </Screen>
  );
}

function totals({ storage }: Overview) {
  return (
    <>
      <Facts
        large
        of={{
          Total: <Detailed detail={formatGrowth(storage)}>{formatSpace(storage)}</Detailed>,
          Snapshots: storage && formatBytes(storage.blocks_bytes),
          Oplog: storage && formatBytes(storage.oplog_bytes),
        }}
      />
      <Card
        title="On a daemon’s host"
        about="These commands need direct access to the store or the key files. Replace the uppercase placeholders."
      >
        <Copyable
          label="Plan a move to another store"
          text="headwater store move --store OLD_STORE --to NEW_STORE --dry-run"
        />
        <Copyable
          label="Create a master key for encryption"
          text="(umask 077; set -o noclobber; headwater key new > NEW_KEY_FILE)"
        />
      </Card>
    </>
  );
}
