import type { ReadBackReport } from "../../generated/api";
import { counted, formatCount } from "../model/format";
import { Card, Facts } from "../ui/layout";
import { Notice, Remarks } from "../ui/status";

/** What a restore found when it read its target back. */
export function Verdict({ report }: { report: ReadBackReport }) {
  const differences = report.collections
    .filter(({ difference }) => difference)
    .map(({ namespace, member, difference }) => `${namespace}${member ? ` on ${member}` : ""}: ${difference}`);
  return (
    <Card title="Verification">
      {report.verdict === "equal" ? (
        <Notice tone="good">Every document was read back, and is equal to what was sent.</Notice>
      ) : (
        <Notice tone="bad">{`The target differs in ${counted(report.collections_differing, "collection")}.`}</Notice>
      )}
      <Remarks of={[...differences, ...report.unchecked.map((text) => `Unchecked: ${text}`)]} />
      <Facts
        of={{
          "Collections read": formatCount(report.collections_read),
          "Documents compared": formatCount(report.documents),
          Server: report.target_version && `MongoDB ${report.target_version}`,
        }}
      />
    </Card>
  );
}
