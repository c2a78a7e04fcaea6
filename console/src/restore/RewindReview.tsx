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
import { Detailed, Instant, UserText } from "../ui/text";
import { useRewind } from "./useRewind";
import type { StepProps } from "./Wizard";

const writesOf = (view: RewindView) => view.insert + view.replace + view.delete;

export function RewindReview({ request, back }: StepProps<RewindRequest>) {
  const { api, name } = useDeployment();
  const loading = useLoad((abort) => collect(api.rewind(request, abort)));
  const plan = loading.data?.rewind?.at(-1);
  const { start, cancel, progress, remarks, snapshot, isDone } = useRewind();
  // Documents that are written while the user reads the plan are not in it, so they are left alone.
  const planned = loading.data?.from?.[0];
  const keep_newer = request.keep_newer ?? (planned && { position: planned });
  const before = snapshot && (
    <p>
      Snapshot <code>{snapshot}</code> has the state before this rewind. The Compare tab shows what has changed since.
    </p>
  );

  if (isDone && progress)
    return (
      <>
        <Result view={progress} remarks={remarks} />
        {before}
      </>
    );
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
  return (
    <Form submit="Start rewind" danger buttons={back} onSubmit={() => start({ ...request, keep_newer })}>
      <Plan request={request} view={plan} />
      <Remarks of={[...new Set([...(loading.data?.remark ?? []), ...remarks])]} />
      <SameCommand text={rewindCommand(name, request)} />
      <Notice tone="warning">
        This changes the live database, and also reverts what applications wrote to these documents. A snapshot is taken
        first. Stay on this page until the rewind ends.
      </Notice>
      <TypeToConfirm text={request.namespace} />
      {before}
      {cancel && <Progress view={progress} onCancel={cancel} />}
    </Form>
  );
}

function Progress({ view, onCancel }: { view?: RewindView; onCancel: () => void }) {
  const preparing = view ? "The daemon is taking the snapshot." : "The daemon is checking the plan.";
  return (
    <>
      <progress aria-label="Documents written" value={view?.written ?? 0} max={(view && writesOf(view)) || 1} />
      <div class="row">
        <button type="button" onClick={onCancel}>
          Cancel rewind
        </button>
        {view?.snapshot ? `${formatCount(view.written)} of ${counted(writesOf(view), "document")} written` : preparing}
      </div>
    </>
  );
}

function Plan({ request, view }: { request: RewindRequest; view: RewindView }) {
  return (
    <>
      <Facts
        of={{
          Collection: <UserText>{request.namespace}</UserText>,
          "Back to": <Instant at={request.to} />,
          Undoes: (
            <>
              {request.only?.map((operation) => `${operation}s`).join(", ")} up to{" "}
              {request.keep_newer ? <Instant at={request.keep_newer} /> : "now, including normal application writes"}
            </>
          ),
          Server: hostsOf(request.uri),
        }}
      />
      <Facts
        large
        of={{
          "To insert": <Detailed detail="deletes to undo">{formatCount(view.insert)}</Detailed>,
          "To replace": <Detailed detail="updates to undo">{formatCount(view.replace)}</Detailed>,
          "To delete": <Detailed detail="inserts to undo">{formatCount(view.delete)}</Detailed>,
          "Left alone": <Detailed detail="other or later changes">{formatCount(view.kept)}</Detailed>,
        }}
      />
    </>
  );
}

function Result({ view, remarks }: { view: RewindView; remarks: string[] }) {
  return (
    <>
      {view.refused > 0 ? (
        <Notice tone="bad">{`The server rejected ${counted(view.refused, "document")}. Fix the cause and rewind again, which writes only what is left.`}</Notice>
      ) : (
        <Notice tone="good">The rewind is complete.</Notice>
      )}
      <Remarks of={remarks} />
      <Facts
        large
        of={{
          Written: formatCount(view.written),
          "Left alone": <Detailed detail="other or later changes">{formatCount(view.kept + view.skipped)}</Detailed>,
        }}
      />
    </>
  );
}
