import { useState } from "preact/hooks";
import type { RewindRequest, RewindView } from "../../generated/api";
import { collect } from "../api/lines";
import { hostsOf, rewindCommand } from "../model/commands";
import { counted, formatCount } from "../model/format";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { SameCommand } from "../ui/Copyable";
import { Form } from "../ui/Form";
import { TypeToConfirm } from "../ui/fields";
import { Facts } from "../ui/layout";
import { Loaded, Notice, Remarks } from "../ui/status";
import { Instant, UserText } from "../ui/text";
import type { StepProps } from "./Wizard";

const writesOf = (view: RewindView) => view.insert + view.replace + view.delete;
const askBeforeLeaving = (event: Event) => event.preventDefault();

export function RewindReview({ request, back }: StepProps<RewindRequest>) {
  const { api, name } = useDeployment();
  const loading = useLoad((abort) => collect(api.rewind(request, abort)));
  const plan = loading.data?.rewind?.at(-1);
  const [progress, setProgress] = useState<RewindView>();
  const [remarks, setRemarks] = useState<string[]>([]);
  const [running, setRunning] = useState<AbortController>();
  const [isDone, setDone] = useState(false);

  async function start() {
    // Documents that are written while the user reads the plan are not in it, so they are left alone.
    const planned = loading.data?.from?.[0];
    const keep_newer = request.keep_newer ?? (planned && { position: planned });
    const controller = new AbortController();
    setRunning(controller);
    setRemarks([]);
    addEventListener("beforeunload", askBeforeLeaving);
    try {
      for await (const line of api.rewind({ ...request, keep_newer, dry_run: false }, controller.signal)) {
        if ("rewind" in line) setProgress(line.rewind);
        if ("remark" in line) setRemarks((earlier) => [...earlier, line.remark]);
      }
      setDone(true);
    } catch (error) {
      throw controller.signal.aborted
        ? new Error("The rewind was cancelled. What it wrote stays; start it again to finish.")
        : error;
    } finally {
      removeEventListener("beforeunload", askBeforeLeaving);
      setRunning(undefined);
    }
  }

  if (isDone && progress) return <Result view={progress} remarks={remarks} />;
  if (!plan || writesOf(plan) === 0) {
    return (
      <>
        <Loaded from={loading}>
          {() => (
            <Notice tone="info">
              No document needs to be written. Go back to choose an earlier point in time, or other kinds of change.
            </Notice>
          )}
        </Loaded>
        <div class="row buttons">{back}</div>
      </>
    );
  }
  const cancel = running && (
    <button type="button" onClick={() => running.abort()}>
      Cancel rewind
    </button>
  );
  return (
    <Form submit="Start rewind" danger buttons={cancel ?? back} onSubmit={start}>
      <Plan request={request} view={plan} />
      <Remarks of={[...new Set([...(loading.data?.remark ?? []), ...remarks])]} />
      <SameCommand text={rewindCommand(name, request)} />
      <Notice tone="warning">
        This changes the live database. A snapshot is taken first, so that the rewind can be undone. Stay on this page
        until it ends.
      </Notice>
      <TypeToConfirm text={request.namespace} />
      {progress && <progress aria-label="Documents written" value={progress.written} max={writesOf(progress) || 1} />}
      {progress?.snapshot && (
        <p>
          {counted(progress.written, "document")} written after snapshot {progress.snapshot}
        </p>
      )}
    </Form>
  );
}

function Plan({ request, view }: { request: RewindRequest; view: RewindView }) {
  return (
    <>
      <Facts
        of={{
          Collection: <UserText>{request.namespace}</UserText>,
          "Back to": <Instant at={request.to} />,
          Server: hostsOf(request.uri),
        }}
      />
      <Facts
        large
        of={{
          "To insert": formatCount(view.insert),
          "To replace": formatCount(view.replace),
          "To delete": formatCount(view.delete),
          "Left alone": formatCount(view.kept),
        }}
      />
    </>
  );
}

function Result({ view, remarks }: { view: RewindView; remarks: string[] }) {
  return (
    <>
      {view.refused > 0 ? (
        <Notice tone="bad">{`The server refused ${counted(view.refused, "document")}.`}</Notice>
      ) : (
        <Notice tone="good">The rewind is complete.</Notice>
      )}
      <Remarks of={remarks} />
      <Facts
        large
        of={{ Written: formatCount(view.written), "Changed meanwhile, and left alone": formatCount(view.skipped) }}
      />
      {view.snapshot && (
        <p>
          To undo it, rewind all kinds of change to the snapshot <code>{view.snapshot}</code>.
        </p>
      )}
    </>
  );
}
