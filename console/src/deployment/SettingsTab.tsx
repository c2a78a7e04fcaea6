import { useState } from "preact/hooks";
import type { Rewrapped, SourceChanged } from "../../generated/api";
import { counted } from "../model/format";
import { DeletionOutlook } from "../pages/TrashPage";
import { kindOf, useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { may } from "../state/session";
import { ActionButton, DialogButton } from "../ui/actions";
import { Choice, Field, TypeToConfirm } from "../ui/fields";
import { Card, Facts } from "../ui/layout";
import { Loaded, Notice, Remarks } from "../ui/status";
import { UserText } from "../ui/text";
import { FilterCard } from "./Filter";
import { Losses } from "./Losses";

export function SettingsTab() {
  return (
    <>
      <Source />
      <FilterCard />
      <Encryption />
      {may("operate") && <Lifecycle />}
    </>
  );
}

function Source() {
  const { api, view } = useDeployment();
  const [changed, setChanged] = useState<SourceChanged>();
  const change = (
    <DialogButton
      label="Change source"
      right="operate"
      onSubmit={(values) =>
        api.changeSource({ uri: values.text("uri"), new_source: values.checked("new") }).then(setChanged)
      }
    >
      <Field
        label="Connection string"
        name="uri"
        required
        placeholder={view.uri}
        hint="Enter the full string, with credentials and options. An agent tests it before it is saved."
      />
      <Choice label="This may be a different source" name="new" hint="If it is, a new initial sync begins." />
    </DialogButton>
  );
  return (
    <Card title="Source" about="Credentials and options are not shown." actions={change}>
      <Facts of={{ Address: <UserText>{view.uri}</UserText>, Kind: kindOf(view) }} />
      <Notice tone="good">
        {changed && `The connection string is saved.${changed.resync ? " A new initial sync begins." : ""}`}
      </Notice>
      <Notice tone="warning">{changed?.untried && `It was not tested: ${changed.untried}`}</Notice>
      <Remarks of={view.notes} />
    </Card>
  );
}

function Encryption() {
  const { api, view } = useDeployment();
  const [result, setResult] = useState<Rewrapped>();
  if (!view.encryption)
    return (
      <Card title="Encryption" about="The stored data is not encrypted. This is chosen when a deployment is added." />
    );
  return (
    <Card
      title="Encryption"
      actions={
        <DialogButton label="Rotate master key" right="operate" onSubmit={() => api.rewrap().then(setResult)}>
          <p>
            The data key of {view.name} will be encrypted with the daemon’s current master key, which is the first in
            its key file. No data is rewritten.
          </p>
          <Notice tone="warning">
            {
              "Every daemon needs the new key first. Keep the old one until `headwater key list` shows no deployment under it."
            }
          </Notice>
        </DialogButton>
      }
    >
      <Facts
        of={{ "Id of the data key": view.encryption.data_key, "Name of the master key": view.encryption.master_key }}
      />
      <Notice tone="good">{result?.changed && `The data key is now encrypted with ${result.master_key}.`}</Notice>
      <Notice tone="warning">
        {result?.changed === false &&
          `Nothing was rotated: ${result.master_key} is still the current master key. Give every daemon a new one first.`}
      </Notice>
    </Card>
  );
}

function Lifecycle() {
  const { api, name, view } = useDeployment();
  const stop = (
    <DialogButton label="Stop backup" right="operate" danger onSubmit={api.stop}>
      <p>Changes of {name} will not be backed up until you start the backup again.</p>
    </DialogButton>
  );
  const start = <ActionButton label="Start backup" right="operate" primary action={api.restart} />;
  const resync = (
    <DialogButton label="Resync" right="operate" danger onSubmit={api.resync}>
      <p>The whole source will be read again. Newer points in time cannot be restored until that finishes.</p>
      <TypeToConfirm text={name} />
    </DialogButton>
  );
  const remove = (
    <DialogButton
      label="Remove deployment"
      right="operate"
      danger
      onSubmit={() => api.remove().then(() => location.assign("#/"))}
    >
      <p>{name} and every snapshot of it will be removed.</p>
      <DeletionOutlook />
      <RemovalLosses />
      <TypeToConfirm text={name} />
    </DialogButton>
  );
  return (
    <>
      <Card
        title="Backup"
        about="While a backup is stopped, its snapshots can be restored, and continue to expire."
        actions={view.state === "active" ? stop : start}
      />
      <Card title="New initial sync" about="What can be restored now stays restorable." actions={resync} />
      <Card
        title="Removal"
        about="This deletes all backups of the deployment. The source is not touched."
        actions={remove}
      />
    </>
  );
}

function RemovalLosses() {
  const { api } = useDeployment();
  return (
    <Loaded from={useLoad(() => Promise.all([api.timeline(), api.holds()]))}>
      {([timeline, { holds }]) => (
        <>
          {timeline.snapshots.length > 0 && (
            <Losses timeline={timeline} going={timeline.snapshots.map(({ id }) => id)} />
          )}
          {holds.length > 0 && <Choice required label={`Remove it although it has ${counted(holds.length, "hold")}`} />}
        </>
      )}
    </Loaded>
  );
}
