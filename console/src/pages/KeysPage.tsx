import { useState } from "preact/hooks";
import type { CreatedKey, KeyRole, Revocation } from "../../generated/api";
import { service } from "../api/service";
import { usePoll } from "../state/requests";
import { caller } from "../state/session";
import { DialogButton } from "../ui/actions";
import { Copyable } from "../ui/Copyable";
import type { FormValues } from "../ui/Form";
import { Field, ListField, Select, TypeToConfirm } from "../ui/fields";
import { Card, Screen } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Loaded, Notice } from "../ui/status";
import { Detailed, Time, UserText } from "../ui/text";

const ROLES: Record<KeyRole, string> = {
  viewer: "Viewer: reads status, but no documents",
  operator: "Operator: changes backups, never sees the data",
  restorer: "Restorer: browses, restores and rewinds",
  auditor: "Auditor: reads status, keys and the audit log",
  admin: "Admin: everything, also keys and nodes",
  agent: "Agent: sends backups",
};

const LIFETIMES = {
  "1": "After a day",
  "30": "After 30 days",
  "90": "After 90 days",
  "365": "After a year",
  never: "Never",
};

export function KeysPage() {
  const [created, setCreated] = useState<CreatedKey>();
  const [revocation, setRevocation] = useState<Revocation>();
  return (
    <Screen
      title="API keys"
      about="Each person and each agent should have a key of their own."
      actions={<CreateButton onCreated={setCreated} />}
    >
      {created && (
        <Card
          title={`New key ${created.name}`}
          actions={
            <button type="button" onClick={() => setCreated(undefined)}>
              Hide
            </button>
          }
        >
          <Notice tone="warning">Copy the key now. It cannot be shown again.</Notice>
          <Copyable label="Secret" text={created.key} />
        </Card>
      )}
      {revocation?.running.map(({ id, deployment, to }) => (
        <Notice key={id} tone="warning">
          The revoked key has ordered restore {id}, which still sends data of {deployment} to <UserText>{to}</UserText>.
          Cancel it under Restores.
        </Notice>
      ))}
      {revocation?.unattributed.map(({ id }) => (
        <Notice key={id} tone="info">
          Restore {id} still runs, and does not record which key has ordered it.
        </Notice>
      ))}
      <Card title="Keys">
        <Loaded from={usePoll(service.keys)}>
          {(keys) => (
            <Table
              label="Keys"
              rows={keys}
              id={(key) => key.id}
              empty="There are no keys."
              columns={{
                Name: (key) => (
                  <Detailed detail={key.id}>
                    <span class="name">{key.name}</span>
                  </Detailed>
                ),
                Role: (key) => <Badge>{key.role}</Badge>,
                Deployments: (key) => key.deployments.join(", ") || "all",
                Created: (key) => (
                  <Detailed detail={key.person ? "by signing in" : key.created_by ? `by ${key.created_by}` : ""}>
                    <Time of={key.created} />
                  </Detailed>
                ),
                Expires: (key) =>
                  key.is_expired ? (
                    <Badge tone="warning">expired</Badge>
                  ) : key.expires ? (
                    <Time of={key.expires} />
                  ) : (
                    "never"
                  ),
              }}
              actions={({ name, role }) => (
                <DialogButton
                  label="Revoke"
                  title={`Revoke ${name}`}
                  right="administer"
                  danger
                  onSubmit={() => service.revokeKey(name).then(setRevocation)}
                >
                  <p>The key stops working at once.{name === caller.value?.name && " You are signed in with it."}</p>
                  <Notice tone="warning">{role === "agent" && "Agents that use this key will stop backing up."}</Notice>
                  <TypeToConfirm text={name} />
                </DialogButton>
              )}
            />
          )}
        </Loaded>
      </Card>
    </Screen>
  );
}

function CreateButton({ onCreated }: { onCreated: (key: CreatedKey) => void }) {
  const [role, setRole] = useState<KeyRole>("viewer");
  const [days, setDays] = useState<keyof typeof LIFETIMES>("never");
  const create = (values: FormValues) =>
    service
      .createKey({
        name: values.text("name"),
        role,
        deployments: values.list("deployments"),
        lifetime_seconds: days === "never" ? undefined : Number(days) * 86_400,
      })
      .then(onCreated);
  return (
    <DialogButton label="Create key" right="administer" primary onSubmit={create}>
      <Field label="Name" name="name" required />
      <Select label="Role" options={ROLES} value={role} onValue={setRole} />
      <Select label="Expires" options={LIFETIMES} value={days} onValue={setDays} />
      {role !== "admin" && role !== "auditor" && (
        <ListField
          label="Deployments"
          name="deployments"
          hint={role === "agent" ? "One per line, and at least one." : "One per line. Without any, the key is for all."}
        />
      )}
    </DialogButton>
  );
}
