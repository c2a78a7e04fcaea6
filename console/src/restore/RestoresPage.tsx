import type { RestoreState, RestoreView } from "../../generated/api";
import { service } from "../api/service";
import { formatBytes } from "../model/format";
import { usePoll } from "../state/requests";
import { Card, Screen } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Loaded, type Tone } from "../ui/status";
import { Detailed, Time, UserText } from "../ui/text";
import { FollowerBadge } from "./Follower";

const TONES: Partial<Record<RestoreState, Tone>> = { running: "info", finished: "good", failed: "bad" };

export function RestoreBadge({ restore: { state, left_out, follower } }: { restore: RestoreView }) {
  if (state === "finished" && left_out.length > 0) return <Badge tone="warning">finished in part</Badge>;
  if (follower && (state === "running" || state === "finished")) return <FollowerBadge follower={follower} />;
  return <Badge tone={TONES[state]}>{state}</Badge>;
}

export function RestoresPage() {
  return (
    <Screen
      title="Restores"
      about="To start one, open a deployment in the overview. A restore to a server continues when you close this page."
    >
      <Card title="Newest restores">
        <Loaded from={usePoll(service.restores)}>
          {(restores) => (
            <Table
              label="Restores"
              rows={restores}
              id={(restore) => restore.id}
              remark={(restore) => restore.follower?.held_up_by ?? restore.error}
              empty="Nothing was restored yet."
              columns={{
                Restore: ({ id, plan }) => (
                  <Detailed detail={plan.replica_set}>
                    <a class="name" href={`#/restores/${id}`}>
                      Restore {id}
                    </a>
                  </Detailed>
                ),
                State: (restore) => <RestoreBadge restore={restore} />,
                "Point in time": ({ plan }) => <Time of={plan.at} />,
                Target: ({ plan }) => <UserText>{plan.to}</UserText>,
                Written: (restore) => (restore.bytes_done > 0 ? formatBytes(restore.bytes_done) : null),
                Started: (restore) => <Time of={restore.created} />,
              }}
            />
          )}
        </Loaded>
      </Card>
    </Screen>
  );
}
