import { useState } from "preact/hooks";
import type { CheckKind, CheckState, VerifiedRestoreView } from "../../generated/api";
import { counted, formatBytes, formatSpan } from "../model/format";
import { useDeployment } from "../state/deployment";
import { usePoll } from "../state/requests";
import { DialogButton } from "../ui/actions";
import type { FormValues } from "../ui/Form";
import { Choice, Field, Select } from "../ui/fields";
import { Card, Facts } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Loaded, Notice, type Tone } from "../ui/status";
import { Detailed, Time } from "../ui/text";

const STARTABLE = {
  structure: "Structure of the backup",
  data: "All stored data",
  proof: "Replay check",
  source: "Comparison with the source",
};
const KINDS: Record<CheckKind, string> = { ...STARTABLE, share: "Daily scrub" };
const TONES: Record<CheckState, Tone> = { running: "info", sound: "good", damaged: "bad", failed: "bad" };

export function Verification({ member }: { member: string }) {
  const { api } = useDeployment();
  return (
    <Card
      title="Verification"
      about="Checks that the stored backup is intact and can be restored."
      actions={<StartButton member={member} />}
    >
      <Loaded from={usePoll(() => api.checks({ replica_set: member }))}>
        {({ checks, damage, scrub, last_proof, next_proof_due, last_verified_restore }) => (
          <>
            {damage.map(({ object, detail, snapshots, ranges }) => (
              <Notice key={object} tone="bad">
                {`${object}: ${detail}. Affected snapshots: ${snapshots.join(", ") || "none"}.`}
                {ranges?.length ? ` Lost: ${ranges.join("; ")}.` : ""}
              </Notice>
            ))}
            <Facts
              of={{
                "Last verified restore": last_verified_restore ? (
                  <VerifiedRestore of={last_verified_restore} />
                ) : (
                  "none yet"
                ),
                "Last replay check": last_proof ? <Time of={last_proof.ended} /> : "none yet",
                "Next replay check": <Time of={next_proof_due} />,
                "Daily scrub":
                  scrub &&
                  `${formatBytes(scrub.bytes_read)} of ${formatBytes(scrub.bytes_total)} read in this cycle of ${counted(scrub.cycle_days, "day")}`,
              }}
            />
            <Table
              label="Checks"
              rows={checks}
              id={(check) => check.number}
              empty="No check has run yet."
              remark={(check) => check.error ?? check.findings.join("\n")}
              columns={{
                Check: (check) => <Detailed detail={check.snapshot}>{KINDS[check.kind]}</Detailed>,
                Result: ({ state }) => <Badge tone={TONES[state]}>{state === "sound" ? "passed" : state}</Badge>,
                Started: (check) => <Time of={check.asked} />,
                Read: (check) => formatBytes(check.proof?.bytes ?? check.bytes),
                Duration: (check) => formatSpan(check.seconds),
              }}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function VerifiedRestore({ of: { restore, ended, verdict, is_partial } }: { of: VerifiedRestoreView }) {
  return (
    <Detailed detail={`Restore ${restore}${is_partial ? ", of a part of the backup" : ""}`}>
      <Time of={ended} /> <Badge tone={verdict === "equal" ? "good" : "bad"}>{verdict}</Badge>
    </Detailed>
  );
}

function StartButton({ member: replica_set }: { member: string }) {
  const { api, readInstant } = useDeployment();
  const [kind, setKind] = useState<keyof typeof STARTABLE>("structure");
  function start({ text, checked }: FormValues) {
    if (kind === "proof") return api.verifyRestore({ replica_set, at: text("at") ? readInstant(text("at")) : null });
    if (kind === "source")
      return api.check({ replica_set, source: true, data: checked("data"), dry_run: !checked("repair") });
    return api.check({ replica_set, data: kind === "data", snapshot: text("snapshot") || null });
  }
  return (
    <DialogButton label="Start check" right="operate" primary onSubmit={start}>
      <Select label="Kind" options={STARTABLE} value={kind} onValue={setKind} />
      {kind === "proof" && <Field label="Point in time" name="at" hint="Without it, one is chosen at random." />}
      {kind === "source" && (
        <>
          <Choice label="Compare all documents" name="data" defaultChecked />
          <Choice label="Repair the backup where it differs" name="repair" />
        </>
      )}
      {(kind === "structure" || kind === "data") && (
        <Field label="Snapshot" name="snapshot" hint="Without an id, everything is checked." />
      )}
    </DialogButton>
  );
}
