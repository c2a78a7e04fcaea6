import type { HoldView } from "../../generated/api";
import { counted, spaced } from "../model/format";
import { INSTANT_EXAMPLES, positionText } from "../model/instant";
import { useDeployment } from "../state/deployment";
import { usePoll } from "../state/requests";
import { deploymentLink } from "../state/route";
import { DialogButton } from "../ui/actions";
import { Field, ListField, TypeToConfirm } from "../ui/fields";
import { Card } from "../ui/layout";
import { Table } from "../ui/lists";
import { Loaded } from "../ui/status";
import { Time, UserText } from "../ui/text";

export function HoldsTab() {
  const { api } = useDeployment();
  return (
    <Loaded from={usePoll(api.holds)}>
      {({ holds, expected_purges }) => (
        <>
          <Holds holds={holds} />
          <Purges patterns={expected_purges} />
        </>
      )}
    </Loaded>
  );
}

function Holds({ holds }: { holds: HoldView[] }) {
  const { api, name, ofPresent, readInstant } = useDeployment();
  const keeps = (hold: HoldView) => `${counted(hold.snapshots, "snapshot")} and a window of ${hold.window_hours} h`;
  const place = (
    <DialogButton
      label="Place hold"
      right="operate"
      primary
      onSubmit={({ text }) => ofPresent(api.placeHold({ at: readInstant(text("at")), reason: text("reason") || null }))}
    >
      <Field label="Point in time" name="at" required defaultValue="latest" hint={`For example ${INSTANT_EXAMPLES}`} />
      <Field label="Reason" name="reason" />
    </DialogButton>
  );
  return (
    <Card
      title="Holds"
      about="A hold keeps everything that can be restored up to a point in time, until it is released."
      actions={place}
    >
      <Table
        label="Holds"
        rows={holds}
        id={(hold) => hold.number}
        empty="There is no hold."
        remark={(hold) => hold.reason}
        columns={{
          Hold: (hold) => <span class="name">Hold {hold.number}</span>,
          "Up to": (hold) => (
            <a href={deploymentLink(name, "timeline", { at: positionText(hold.at) })}>
              <Time of={hold.at} />
            </a>
          ),
          Keeps: keeps,
          Cause: (hold) => spaced(hold.cause),
          Placed: (hold) => <Time of={hold.placed} />,
        }}
        actions={(hold) => (
          <DialogButton
            label="Release"
            title={`Release hold ${hold.number}`}
            right="operate"
            danger
            onSubmit={() => api.releaseHold(hold.number)}
          >
            <p>This hold keeps {keeps(hold)}. The retention policy may remove them afterwards.</p>
            <TypeToConfirm text={name} />
          </DialogButton>
        )}
      />
    </Card>
  );
}

function Purges({ patterns }: { patterns: string[] }) {
  const { api } = useDeployment();
  const edit = (
    <DialogButton
      label="Edit"
      title="Expected purges"
      submit="Save"
      right="operate"
      onSubmit={(values) => api.expectPurges(values.list("patterns"))}
    >
      <ListField
        label="Collections"
        name="patterns"
        initial={patterns}
        hint="One name or pattern per line, such as logs.*"
      />
    </DialogButton>
  );
  return (
    <Card
      title="Expected purges"
      about="These collections are emptied on purpose, which causes no alert and no hold."
      actions={edit}
    >
      <p>
        <UserText>{patterns.join("\n") || "None"}</UserText>
      </p>
    </Card>
  );
}
