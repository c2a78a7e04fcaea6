import type { PlannedNamespace, RestorePlanView } from "../../generated/api";
import { behindText, counted, formatBytes, formatCount, formatSpan } from "../model/format";
import { positionText } from "../model/instant";
import { Facts } from "../ui/layout";
import { Table } from "../ui/lists";
import { Notice } from "../ui/status";
import { Instant, Time, UserText } from "../ui/text";

export function planBytes(plan: RestorePlanView) {
  return plan.namespaces.reduce((sum, { bytes }) => sum + bytes, plan.bytes_left_out);
}

const list = (lines: string[]) =>
  lines.length > 0 && <UserText>{lines.map((line) => `• ${line}`).join("\n")}</UserText>;

/** Why the point in time may not be the one that the user wants. A plan and a result begin with this. */
export function PointWarnings({ plan }: { plan: RestorePlanView }) {
  return (
    <>
      {plan.after_losses?.map(({ hold, reason, before }) => (
        <Notice key={hold} tone="warning">
          {`This point in time lies after a loss: ${reason}. The last one before it is \`${positionText(before)}\`.`}
        </Notice>
      ))}
      <Notice tone="warning">{plan.time_doubt}</Notice>
    </>
  );
}

/** What `headwater restore --dry-run` prints. */
export function RestorePlan({ plan }: { plan: RestorePlanView }) {
  const bases = plan.base.split(", ").map((id) => (id === "waypoint" ? "internal snapshot" : `snapshot ${id}`));
  return (
    <>
      <Facts
        of={{
          Source: plan.members.join(", ") || plan.replica_set,
          "Point in time": <Instant at={{ position: plan.at }} />,
          Behind: plan.behind && <UserText>{behindText(plan.behind)}</UserText>,
          Base: (
            <>
              {bases.join(" and ")} of <Time of={plan.base_at} />
            </>
          ),
          Oplog:
            plan.oplog_slices > 0 && `${formatSpan(plan.at.t - plan.base_at.t)} (${formatBytes(plan.oplog_bytes)})`,
          Target: <UserText>{plan.to}</UserText>,
          Server: plan.server && <UserText>{`${plan.server.address}, ${plan.server.role}`}</UserText>,
          Size: `${counted(plan.namespaces.length + plan.namespaces_left_out, "collection")}, about ${formatBytes(planBytes(plan))}`,
          Documents:
            (plan.rules &&
              [plan.rules.is_filtered && "filtered", plan.rules.is_masked && "masked"].filter(Boolean).join(" and ")) ||
            null,
          Accounts: list(plan.accounts),
          "Documents expire": list(plan.expiring),
          Drops: list(plan.dropped),
          "Leaves out": list([...(plan.lost ?? []), ...(plan.left_out ?? [])]),
          Remarks: list(plan.notes),
          "Afterwards, in mongosh": list(plan.sharding_commands ?? []),
          "Not checked": list(plan.unchecked),
        }}
      />
      <Table
        label="Collections of the plan"
        rows={plan.namespaces}
        id={(row) => row.from}
        empty="The plan lists no collection."
        columns={{
          Collection: (row) => <UserText>{row.from}</UserText>,
          "Name at the target": (row) => <UserText>{row.to}</UserText>,
          Documents: (row) => (row.is_estimate ? "about " : "") + formatCount(row.documents),
          Size: (row) => formatBytes(row.bytes),
          ...(plan.namespaces.some((row) => row.shard_key) && {
            "Shard key": (row: PlannedNamespace) => <UserText>{row.shard_key ?? ""}</UserText>,
          }),
        }}
      />
      {plan.namespaces_left_out > 0 && (
        <p class="muted">The restore includes {counted(plan.namespaces_left_out, "further collection")}.</p>
      )}
    </>
  );
}
