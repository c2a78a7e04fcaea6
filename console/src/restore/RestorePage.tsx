import type { RestoreView } from "../../generated/api";
import { service } from "../api/service";
import { formatBytes, formatCount, formatSpan } from "../model/format";
import { usePoll } from "../state/requests";
import { ActionButton, DialogButton } from "../ui/actions";
import { saveFile } from "../ui/download";
import { Card, Facts, Screen } from "../ui/layout";
import { Loaded, Notice, Remarks } from "../ui/status";
import { Detailed, Time } from "../ui/text";
import { RestorePlan } from "./RestorePlan";
import { RestoreBadge } from "./RestoresPage";

/** The user is watching the progress. */
const POLL_MS = 1000;

export function RestorePage({ id }: { id: number }) {
  return (
    <Loaded from={usePoll(() => service.restore(id), id, POLL_MS)}>
      {(restore) => (
        <Screen
          title={`Restore ${id}`}
          badge={<RestoreBadge restore={restore} />}
          about={
            <>
              Started <Time of={restore.created} />
            </>
          }
          actions={<Actions restore={restore} />}
        >
          <Progress restore={restore} />
          <Card title="Plan">
            <RestorePlan plan={restore.plan} />
          </Card>
        </Screen>
      )}
    </Loaded>
  );
}

function Actions({ restore: { id, state, plan } }: { restore: RestoreView }) {
  if (state === "failed")
    return <ActionButton label="Resume" right="restore" primary action={() => service.resumeRestore(id)} />;
  if (state !== "running") return null;
  const download = async () => saveFile(`restore-${id}.archive`, await service.archive(id));
  return (
    <>
      {plan.to === "archive" && <ActionButton label="Download archive" right="restore" primary action={download} />}
      <DialogButton label="Cancel restore" right="restore" danger onSubmit={() => service.cancelRestore(id)}>
        <p>What the restore has written stays at the target.</p>
      </DialogButton>
    </>
  );
}

function Progress({ restore }: { restore: RestoreView }) {
  const { state, waits_for, seconds } = restore;
  const isRunning = state === "running";
  const isArchive = restore.plan.to === "archive";
  return (
    <Card title={isRunning ? "Progress" : "Result"}>
      {isRunning && <progress aria-label="Bytes written" value={restore.bytes_done} max={restore.bytes_total || 1} />}
      <Notice tone="info">
        {isRunning && isArchive && "The archive is made while you download it. Keep this tab open until it is saved."}
      </Notice>
      <Notice tone="info">{waits_for !== null && `This restore begins when restore ${waits_for} has ended.`}</Notice>
      <Notice tone="good">{state === "finished" && restore.left_out.length === 0 && "The restore is complete."}</Notice>
      <Notice tone={isRunning ? "warning" : "bad"}>{restore.error}</Notice>
      <Remarks of={[...restore.left_out.map((text) => `The target refused ${text}`), ...restore.notes]} />
      <Facts
        large
        of={{
          Step: isRunning && restore.step,
          Documents: !isArchive && formatCount(restore.documents_done),
          Written: (
            <Detailed detail={isRunning && `of about ${formatBytes(restore.bytes_total)}`}>
              {formatBytes(restore.bytes_done)}
            </Detailed>
          ),
          Duration: seconds !== null && formatSpan(seconds),
        }}
      />
    </Card>
  );
}
