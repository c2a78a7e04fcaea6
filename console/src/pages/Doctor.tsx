import { useState } from "preact/hooks";
import type { Diagnosis, Severity } from "../../generated/api";
import { service } from "../api/service";
import { counted } from "../model/format";
import { ActionButton } from "../ui/actions";
import { ServiceCommand } from "../ui/Copyable";
import { Choice } from "../ui/fields";
import { Card } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Notice, type Tone } from "../ui/status";
import { Message, Time } from "../ui/text";

const TONES: Record<Severity, Tone> = { failed: "bad", warning: "warning", ok: "good" };

interface Report {
  results: Diagnosis[];
  ended: number;
}

/** The tests run on request only, since they log in at every source and write to every store. */
export function Doctor() {
  const [report, setReport] = useState<Report>();
  async function run() {
    setReport(undefined);
    setReport({ results: await service.doctor(), ended: Date.now() });
  }
  return (
    <Card
      title="Doctor"
      about="The doctor tests every node, store, key and source, which can take a minute."
      actions={<ActionButton label="Run doctor" right="administer" primary action={run} />}
    >
      {report && <Results {...report} />}
      <ServiceCommand label="Collect a file for a bug report, without secrets" text="headwater support bundle" />
    </Card>
  );
}

function Results({ results, ended }: Report) {
  const [showsAll, setShowsAll] = useState(false);
  const of = (severity: Severity) => results.filter((result) => result.severity === severity);
  const rows = [...of("failed"), ...of("warning"), ...(showsAll ? of("ok") : [])];
  return (
    <>
      <Notice tone={TONES[rows[0]?.severity ?? "ok"]}>
        {counted(results.length, "test")} found {counted(of("failed").length, "failure")} and{" "}
        {counted(of("warning").length, "warning")} at <Time of={ended} />.
      </Notice>
      <Choice label="Show passed tests too" checked={showsAll} onChange={() => setShowsAll(!showsAll)} />
      <Table
        label="Results of the doctor"
        rows={rows}
        id={(row) => results.indexOf(row)}
        empty="Nothing needs to be done."
        remark={({ help }) => help && `What to do: ${help}`}
        columns={{
          Result: ({ severity }) => <Badge tone={TONES[severity]}>{severity === "ok" ? "passed" : severity}</Badge>,
          Test: (row) => row.test,
          Subject: (row) => row.subject,
          Finding: (row) => <Message>{row.text}</Message>,
        }}
      />
    </>
  );
}
