import type { RestoreView } from "../../generated/api";
import { service } from "../api/service";
import { hostsOf, withDeployment } from "../model/commands";
import { formatBytes, formatCount, formatSpan } from "../model/format";
import { usePoll } from "../state/requests";
import { parameter } from "../state/route";
import { ActionButton, DialogButton } from "../ui/actions";
import { DOWNLOAD_MAX_BYTES, saveFile } from "../ui/download";
import { TypeToConfirm } from "../ui/fields";
import { Card, Facts, Screen } from "../ui/layout";
import { Loaded, Notice, Remarks } from "../ui/status";
import { Detailed, Time, UserText } from "../ui/text";
import { FollowerActions, FollowerCard } from "./Follower";
import { PointWarnings, planBytes, RestorePlan } from "./RestorePlan";
import { RestoreBadge } from "./RestoresPage";
import { Verdict } from "./Verdict";

/** The user is watching the progress. */
const POLL_MS = 1000;

const INCOMPLETE = "Collections at the target may lack documents and indexes, and dropped ones do not come back.";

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
          actions={
            restore.follower ? (
              <FollowerActions restore={restore} follower={restore.follower} />
            ) : (
              <Actions restore={restore} />
            )
          }
        >
          <PointWarnings plan={restore.plan} />
          {restore.follower?.at ? (
            <FollowerCard restore={restore} follower={restore.follower} />
          ) : (
            <Progress restore={restore} />
          )}
          {restore.verification && <Verdict report={restore.verification} />}
          <Card title="Plan">
            <RestorePlan plan={restore.plan} />
          </Card>
        </Screen>
      )}
    </Loaded>
  );
}

/** The targets whose files the client writes. */
const STREAMED = ["archive", "dbpath"];

function Actions({ restore: { id, state, plan } }: { restore: RestoreView }) {
  const isStreamed = STREAMED.includes(plan.to);
  if (state === "failed" && !isStreamed)
    return (
      <DialogButton label="Resume" right="restore" primary onSubmit={() => service.resumeRestore(id)}>
        <p>
          Fix the cause of the failure first. The restore then continues to write to <UserText>{plan.to}</UserText>. If
          it was started to replace collections, it drops those that it has not replaced yet.
        </p>
        <TypeToConfirm text={hostsOf(plan.to) || String(id)} />
      </DialogButton>
    );
  if (state !== "running") return null;
  const download = async () => saveFile(`restore-${id}.archive`, await service.archive(id));
  return (
    <>
      {plan.to === "archive" && planBytes(plan) <= DOWNLOAD_MAX_BYTES && (
        <ActionButton
          label="Download archive"
          right="restore"
          primary
          startsAtOnce={parameter("download") === "now"}
          action={download}
        />
      )}
      <DialogButton label="Cancel restore" right="restore" danger onSubmit={() => service.cancelRestore(id)}>
        <p>A cancelled restore cannot be resumed. {!isStreamed && INCOMPLETE}</p>
      </DialogButton>
    </>
  );
}

function Progress({ restore }: { restore: RestoreView }) {
  const { state, waits_for, seconds } = restore;
  const isRunning = state === "running";
  const isStreamed = STREAMED.includes(restore.plan.to);
  return (
    <Card title={isRunning ? "Progress" : "Result"}>
      {isRunning && <progress aria-label="Bytes written" value={restore.bytes_done} max={restore.bytes_total || 1} />}
      <Notice tone="info">
        {isRunning &&
          restore.plan.to === "archive" &&
          "The archive is generated while you download it. Keep this tab open until it is saved."}
      </Notice>
      <Notice tone="info">{waits_for !== null && `This restore begins when restore ${waits_for} has ended.`}</Notice>
      <Notice tone="good">
        {state === "finished" &&
          restore.left_out.length === 0 &&
          (restore.plan.to === "dbpath"
            ? "The data were sent. The command says whether the directory is complete."
            : "The restore is complete.")}
      </Notice>
      <Notice tone={isRunning ? "warning" : "bad"}>
        {restore.error && withDeployment(restore.error, restore.plan.replica_set.split("/")[0])}
      </Notice>
      <Notice tone="warning">{!isStreamed && (state === "cancelled" || state === "failed") && INCOMPLETE}</Notice>
      <Remarks of={[...restore.left_out.map((text) => `Left out: ${text}`), ...restore.notes]} />
      <Facts
        large
        of={{
          Step: isRunning && restore.step,
          Documents: !isStreamed && formatCount(restore.documents_done),
          // Only the command knows the size of a data directory.
          Written: (restore.bytes_done > 0 || !isStreamed) && (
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
