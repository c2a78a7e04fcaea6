// A restore that follows the backup.

import type { FollowerState, FollowerView, RestoreView } from "../../generated/api";
import { service } from "../api/service";
import { hostsOf } from "../model/commands";
import { formatSpan } from "../model/format";
import { DialogButton } from "../ui/actions";
import { ServiceCommand } from "../ui/Copyable";
import { TypeToConfirm } from "../ui/fields";
import { Card, Facts } from "../ui/layout";
import { Badge, Notice, Remarks, type Tone } from "../ui/status";
import { Time, UserText } from "../ui/text";

type Props = { restore: RestoreView; follower: FollowerView };

const TONES: Record<FollowerState, Tone> = {
  loading: "info",
  following: "good",
  paused: "warning",
  promoting: "info",
  promoted: "good",
  stopped: "bad",
};

export function FollowerBadge({ follower: { state, held_up_by } }: { follower: FollowerView }) {
  if (state === "following" && held_up_by) return <Badge tone="warning">held up</Badge>;
  return <Badge tone={TONES[state]}>{state}</Badge>;
}

/** One line for the page of its deployment. */
export function FollowerSummary({ follower }: { follower: FollowerView }) {
  return (
    <p class="row">
      <a href={`#/restores/${follower.restore}`}>Follower {follower.restore}</a>
      <UserText>{hostsOf(follower.target)}</UserText>
      <FollowerBadge follower={follower} />
      {follower.at && <Time of={follower.at} />}
    </p>
  );
}

export function FollowerCard({ restore, follower }: Props) {
  const { state, at, to, lag_seconds, options, loss } = follower;
  const isRunning = restore.state === "running";
  const name = restore.plan.replica_set.split("/")[0];
  const point = loss ? `${loss.before.t},${loss.before.i}` : "latest";
  return (
    <Card title="Follower">
      <Notice tone="good">{state === "promoted" && "The target is an ordinary database."}</Notice>
      <Notice tone={restore.state === "failed" ? "bad" : "warning"}>{follower.held_up_by}</Notice>
      <Notice tone="warning">{loss && `Loss at the source: ${loss.reason}`}</Notice>
      <Remarks of={[...restore.left_out.map((text) => `Left out: ${text}`), ...restore.notes]} />
      <Facts
        of={{
          "Point in time": at && <Time of={at} />,
          Lag: lag_seconds !== null && formatSpan(lag_seconds),
          "Moving to": to && <Time of={to} />,
          Step: isRunning && <UserText>{restore.step}</UserText>,
          Interval: isRunning && formatSpan(options.every_seconds),
          Delay: isRunning && options.delay_seconds ? formatSpan(options.delay_seconds) : null,
          "Writes of applications": isRunning && (options.block_writes ? "blocked" : "not blocked"),
        }}
      />
      {state !== "promoted" && state !== "promoting" && (
        <ServiceCommand
          label="To make the target an ordinary database"
          text={`headwater promote ${name} --restore ${restore.id} --at ${point}`}
        />
      )}
    </Card>
  );
}

export function FollowerActions({ restore: { id, state }, follower }: Props) {
  if (state === "finished" || state === "cancelled") return null;
  const isPaused = follower.state === "paused";
  return (
    <>
      {(isPaused || state === "failed") && (
        <DialogButton label="Resume" right="restore" danger={isPaused} onSubmit={() => service.resumeRestore(id)}>
          <p>
            {isPaused
              ? "The target then loses the same data as the source."
              : "Fix the cause of the failure first. The follower then continues where its target is."}
          </p>
          <TypeToConfirm text={hostsOf(follower.target) || String(id)} />
        </DialogButton>
      )}
      <DialogButton label="Stop following" right="restore" danger onSubmit={() => service.cancelRestore(id)}>
        <p>
          The target gets no more changes. Until you promote it, nothing expires there, and a block of writes stays.
        </p>
      </DialogButton>
    </>
  );
}
