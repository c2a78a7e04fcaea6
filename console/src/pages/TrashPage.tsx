import type { TrashEntryView } from "../../generated/api";
import { service } from "../api/service";
import { formatSpan } from "../model/format";
import { useLoad, usePoll } from "../state/requests";
import { DialogButton } from "../ui/actions";
import { Field } from "../ui/fields";
import { Card, Screen } from "../ui/layout";
import { Table } from "../ui/lists";
import { Loaded, Notice } from "../ui/status";
import { Detailed, Time } from "../ui/text";

const outlook = (seconds?: number | null) =>
  seconds
    ? `Deleted backups stay in the trash for ${formatSpan(seconds)}.`
    : "Backups that no hold keeps are deleted permanently.";

/** Says whether a deletion can be reverted, for the dialogs that delete. */
export function DeletionOutlook() {
  return <Loaded from={useLoad(service.trash)}>{(trash) => <p>{outlook(trash.delay_seconds)}</p>}</Loaded>;
}

export function TrashPage() {
  return (
    <Screen title="Trash" about="No API key can empty the trash. A purge needs the command line and the cluster's key.">
      <Loaded from={usePoll(service.trash)}>
        {({ delay_seconds, next_delay_seconds, entries }) => (
          <Card title="Deletions" about={outlook(delay_seconds)}>
            <Notice tone="warning">
              {delay_seconds
                ? typeof next_delay_seconds === "number" && `The delay will fall to ${formatSpan(next_delay_seconds)}.`
                : "Set store.deletionDelay for every daemon, so that deletions can be reverted."}
            </Notice>
            <Table
              label="Deletions"
              rows={[...entries].reverse()}
              id={(entry) => entry.id}
              empty="The trash is empty."
              columns={{
                Deployment: (entry) => (
                  <Detailed detail={`entry ${entry.id}`}>
                    <span class="name">{entry.deployment}</span>
                  </Detailed>
                ),
                What: (entry) => entry.what,
                Requested: ({ by, deleted }) => <Detailed detail={by}>{deleted && <Time of={deleted} />}</Detailed>,
                "Kept until": ({ held_by, until }) =>
                  held_by.length > 0 ? `the release of hold ${held_by.join(", ")}` : <Time of={until} />,
              }}
              actions={(entry) => <TakeBack entry={entry} />}
            />
          </Card>
        )}
      </Loaded>
    </Screen>
  );
}

function TakeBack({ entry }: { entry: TrashEntryView }) {
  const isDeployment = entry.kind === "deployment";
  return (
    <DialogButton
      label="Revert"
      title={`Revert entry ${entry.id}`}
      right="operate"
      onSubmit={({ text }) => service.takeBack(entry.id, { name: isDeployment ? text("name") : null })}
    >
      <p>
        {entry.deployment}: {entry.what}.
      </p>
      {isDeployment && (
        <Field
          label="Name"
          name="name"
          required
          defaultValue={entry.deployment}
          hint="It returns with its backup stopped."
        />
      )}
    </DialogButton>
  );
}
