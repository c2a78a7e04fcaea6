import { useState } from "preact/hooks";
import type { Evidence, Position, UndoConflict, UndoRequest, UndoView } from "../../generated/api";
import type { Lines } from "../api/lines";
import { hostsOf, undoCommand, withDeployment } from "../model/commands";
import { shellValue } from "../model/document";
import { counted, formatCount, spaced } from "../model/format";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { Example, UndoLink } from "../timeline/changes";
import { SameCommand } from "../ui/Copyable";
import { Form } from "../ui/Form";
import { TypeToConfirm } from "../ui/fields";
import { Facts } from "../ui/layout";
import { Table } from "../ui/lists";
import { Loaded, Notice, Remarks } from "../ui/status";
import { Detailed, Instant, UserText } from "../ui/text";
import { useWriting } from "./useWriting";
import type { StepProps } from "./Wizard";

/** More than anybody decides one by one. The command line writes all of them to a file. */
const MAX_CONFLICTS = 1000;

interface Report {
  view: UndoView;
  conflicts: UndoConflict[];
  remarks: string[];
  from?: Position;
  /** The end of the selection. What is written while the user reads the plan is not selected. */
  until: UndoRequest["selection"]["until"];
}

async function receive(lines: Lines, onProgress?: (report: Report) => void) {
  const found: Omit<Report, "view"> = { conflicts: [], remarks: [], until: null };
  let report: Report | undefined;
  for await (const line of lines) {
    if ("to" in line) found.until = { position: line.to };
    if ("from" in line) found.from = line.from;
    if ("remark" in line) found.remarks.push(line.remark);
    if ("conflict" in line && found.conflicts.length < MAX_CONFLICTS) found.conflicts.push(line.conflict);
    if (!("undo" in line)) continue;
    report = { ...found, view: line.undo };
    onProgress?.(report);
  }
  return report;
}

const EVIDENCE: Record<Evidence, string> = {
  command: "proof: the same command or transaction",
  expiry: "proof: expiry by the incident's TTL or dates",
  script: "proof: a session that did nothing else",
  new_value: "values: one that the earlier traffic never wrote",
  reference: "values: references between the documents",
  pace: "a guess: the same kind, at the same pace",
};

const evidenceOf = ({ evidence = [] }: UndoView) =>
  evidence.map(({ kind, changes }) => `${counted(changes, "change")} by ${EVIDENCE[kind]}`).join("; ");

const conflictsOf = (view: UndoView) => view.conflicts + view.definition_conflicts;

const isComplete = (view: UndoView) => conflictsOf(view) === 0 && !view.left?.length;

function shortfall(view: UndoView) {
  const rows = view.left_rows?.length ?? 0;
  if ((view.left?.length ?? 0) > rows) return "Damage of the incident is left.";
  if (rows > 0) return `The incident has ${counted(rows, "undecided row")}.`;
  return `Everything is reverted except for ${counted(conflictsOf(view), "conflict")}.`;
}

export function UndoReview({ request, back }: StepProps<UndoRequest>) {
  const { api, name } = useDeployment();
  const loading = useLoad((abort) => receive(api.undo(request, abort)));
  const { run, cancel, isDone } = useWriting("undo");
  const [progress, setProgress] = useState<Report>();
  const [runs, setRuns] = useState<string[]>([]);
  const plan = loading.data;
  function follow(report: Report) {
    const id = report.view.run;
    setProgress(report);
    if (id) setRuns((earlier) => [...new Set([...earlier, id])]);
  }
  function write(abort: AbortSignal) {
    const selection = { ...request.selection, until: plan?.until };
    return receive(api.undo({ ...request, selection, dry_run: false }, abort), follow);
  }
  async function record(abort: AbortSignal) {
    const selection = { ...request.selection, until: plan?.until };
    const report = await receive(api.undo({ ...request, selection, record_decision: true }, abort), follow);
    if (report?.view.write) throw new Error("The documents have changed since the plan. Go back, and plan again.");
  }

  if (isDone && progress) {
    const isWhole = isComplete(progress.view);
    return (
      <>
        <Notice tone={isWhole ? "good" : "warning"}>
          {isWhole ? "The undo is complete." : shortfall(progress.view)}
        </Notice>
        <Counts report={progress} label="Written" />
        <div class="row buttons">
          {back}
          {runs.length > 0 && (
            <UndoLink selection={{ written_by: runs }} about="The writes of an undo" label="Undo this undo" />
          )}
        </div>
      </>
    );
  }
  const hasWork = plan && plan.view.write + plan.view.definitions.length > 0;
  if (plan && !hasWork && isComplete(plan.view) && (request.selection.incident || request.prefer)) {
    return (
      <Form submit="Record as undone" buttons={back} onSubmit={() => run(record)}>
        <Notice tone="info">There is nothing to write.</Notice>
        <Counts report={plan} label="To write" />
      </Form>
    );
  }
  if (!plan || !hasWork) {
    return (
      <>
        <Loaded from={loading}>{() => <Notice tone="info">There is nothing to write.</Notice>}</Loaded>
        {plan && <Counts report={plan} label="To write" />}
        <div class="row buttons">{back}</div>
      </>
    );
  }
  const { view } = progress ?? plan;
  return (
    <Form submit="Start undo" danger buttons={back} onSubmit={() => run(write)}>
      <Facts
        of={{
          Selected: `${counted(plan.view.changes, "change")} of ${counted(plan.view.documents, "document")}`,
          Evidence: evidenceOf(plan.view) || null,
          After: plan.from && <Instant at={{ position: plan.from }} />,
          "Up to": plan.until && <Instant at={plan.until} />,
          Collections: <UserText>{plan.view.namespaces.join(", ")}</UserText>,
          Sessions: plan.view.sessions?.join(", ") || null,
          Server: hostsOf(request.uri),
        }}
      />
      {plan.view.example && <Example of={plan.view.example} titles={["One document now", "After the undo"]} />}
      <Counts report={plan} label="To write" />
      <SameCommand text={undoCommand(name, request)} />
      <Notice tone="warning">
        This changes the live database. Applications can keep writing. Stay on this page until the undo ends.
      </Notice>
      <TypeToConfirm text={name} />
      {cancel && (
        <div class="row">
          <progress aria-label="Documents written" value={view.written} max={view.write || 1} />
          <button type="button" onClick={cancel}>
            Cancel undo
          </button>
          {`${formatCount(view.written)} of ${counted(view.write, "document")} written`}
        </div>
      )}
    </Form>
  );
}

function Counts({ report: { view, conflicts, remarks }, label }: { report: Report; label: string }) {
  const { name } = useDeployment();
  return (
    <>
      <Facts
        large
        of={{
          [label]: formatCount(view.write),
          "Already correct": formatCount(view.already_right - (view.superseded ?? 0)),
          ...(view.superseded ? { "Superseded by later writes": formatCount(view.superseded) } : {}),
          Conflicts: <Detailed detail="stay as they are">{formatCount(conflictsOf(view))}</Detailed>,
        }}
      />
      {view.definitions.length > 0 && <Facts of={{ Steps: <UserText>{view.definitions.join("; ")}</UserText> }} />}
      <Remarks of={[...(view.left ?? []).map((text) => `Left: ${text}`), ...remarks]} />
      <Notice tone="warning">
        {!!view.uncertain && `About ${formatCount(view.uncertain)} of the selected changes may be ordinary writes.`}
      </Notice>
      <Notice tone="info">
        {conflictsOf(view) > conflicts.length &&
          "These are the first conflicts. `headwater undo --conflicts FILE` lists all."}
      </Notice>
      {conflicts.length > 0 && (
        <Table
          label="Conflicts"
          rows={conflicts}
          id={(conflict) => conflicts.indexOf(conflict)}
          empty=""
          columns={{
            Collection: ({ namespace }) => <UserText>{namespace}</UserText>,
            Document: ({ id }) => id && <UserText>{shellValue(id)}</UserText>,
            Cause: ({ kind, path }) => <Detailed detail={path && <UserText>{path}</UserText>}>{spaced(kind)}</Detailed>,
            Detail: ({ kind, detail }) => (
              <UserText>{kind === "definition" ? withDeployment(detail, name) : detail}</UserText>
            ),
          }}
        />
      )}
    </>
  );
}
