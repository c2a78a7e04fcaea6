import { formatBytes } from "../model/format";
import { additions, dailyGrowth, dataSize, oplogRate, storedSize } from "../model/history";
import { useDeployment } from "../state/deployment";
import { timeZone } from "../state/preferences";
import { usePoll } from "../state/requests";
import { Chart } from "../ui/Chart";
import { Loaded } from "../ui/status";

/** The charts cover hours and days, so they change slowly. */
const POLL_MS = 60_000;

const size = (bytes: number) => formatBytes(Math.round(bytes));

export function GrowthTab() {
  const { api, view, showsAll } = useDeployment();
  const total = view.replica_sets.reduce(
    (sum, { storage }) => sum + (storage ? storage.blocks_bytes + storage.oplog_bytes : 0),
    0,
  );
  return (
    <Loaded from={usePoll(() => Promise.all([api.timeline(), api.oplog()]), null, POLL_MS)}>
      {([{ snapshots }, oplog]) => {
        const added = additions(snapshots, oplog);
        return (
          <div class="pair">
            <Chart
              title="Stored size"
              about="How much of today’s backup was stored at each time."
              bars={storedSize(added, total, Date.now())}
              format={size}
            />
            <Chart
              title="Data size"
              about="The documents of each snapshot, before compression."
              bars={dataSize(snapshots.filter(showsAll), Date.now())}
              format={size}
            />
            <Chart
              title="Daily growth"
              about="Snapshots and oplog, without what has expired since."
              bars={dailyGrowth(added, timeZone.value)}
              format={size}
              isDaily
            />
            <Chart
              title="Oplog rate"
              about="After compression, within the point-in-time window."
              bars={oplogRate(oplog)}
              format={(bytes) => `${size(bytes)}/s`}
            />
          </div>
        );
      }}
    </Loaded>
  );
}
