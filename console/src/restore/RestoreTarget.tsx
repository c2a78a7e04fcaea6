import { useState } from "preact/hooks";
import type { Destination, Rename, RestoreRequest, Topology } from "../../generated/api";
import { useDeployment } from "../state/deployment";
import { Form, type FormValues } from "../ui/Form";
import { Choice, Field, ListField } from "../ui/fields";
import { ServerFields, uriOf } from "./ServerFields";
import { TopologyFields, topologyOf } from "./TopologyFields";
import type { StepProps } from "./Wizard";

const KINDS = [
  { id: "uri", label: "A running MongoDB", hint: "Another server, or the source itself" },
  { id: "archive", label: "An archive to download", hint: "One file for mongorestore --archive" },
  { id: "dbpath", label: "A data directory", hint: "The fastest way for a large database; you get a command" },
  { id: "cluster", label: "A new sharded cluster", hint: "A fresh replica set for each member" },
];

function parseRename(line: string): Rename {
  const [, from, to] = line.match(/^(.+?)=(.+)$/) ?? [];
  if (!from || !to) throw new Error(`“${line}” renames nothing. Write it like shop.orders=shop.rescued.`);
  return { from: from.trim(), to: to.trim() };
}

export function RestoreTarget({ request, next, back }: StepProps<RestoreRequest>) {
  const { isSharded, members } = useDeployment();
  const before: { uri?: string; cluster?: Record<string, string>; dbpath?: Topology } =
    request.to === "archive" ? {} : request.to;
  const [kind, setKind] = useState(Object.keys(before)[0] ?? "archive");
  function destination(values: FormValues): Destination {
    if (kind === "archive") return kind;
    if (kind === "dbpath") return { dbpath: topologyOf(values, isSharded ? members : []) };
    if (kind === "uri") return { uri: uriOf(values) };
    const targets = members.map((member) => [member, values.text(`uri-${member}`)]);
    return { cluster: Object.fromEntries(targets.filter(([, uri]) => uri)) };
  }
  const submit = (values: FormValues) =>
    next({
      to: destination(values),
      rename: values.list("rename").map(parseRename),
      drop: values.checked("drop"),
      no_expiry: values.checked("noExpiry"),
      allow_older_target: values.checked("older"),
      verify: values.checked("verify"),
    });
  return (
    <Form submit="Next" buttons={back} onSubmit={submit}>
      <fieldset class="options" aria-label="Target">
        {KINDS.filter(({ id }) => isSharded || id !== "cluster").map(({ id, ...text }) => (
          <Choice key={id} type="radio" name="kind" {...text} checked={kind === id} onChange={() => setKind(id)} />
        ))}
      </fieldset>
      {kind === "uri" && (
        <ServerFields
          uri={before.uri ?? ""}
          hint="The daemon connects with it. The user needs the roles restore and readWriteAnyDatabase."
        />
      )}
      {kind === "dbpath" && (
        <TopologyFields before={before.dbpath} members={isSharded && !request.replica_set ? members : []} />
      )}
      {kind === "cluster" &&
        members.map((member) => (
          <Field
            key={member}
            label={`Connection string for ${member}`}
            name={`uri-${member}`}
            defaultValue={before.cluster?.[member]}
          />
        ))}
      <ListField
        label="New names (optional)"
        name="rename"
        initial={request.rename?.map(({ from, to }) => `${from}=${to}`)}
        hint="One per line, as for --ns-rename: shop.orders=shop.rescued or shop.*=copy.*"
      />
      <Choice
        label="Keep documents from expiring"
        hint="TTL indexes become ordinary ones."
        name="noExpiry"
        defaultChecked={request.no_expiry}
      />
      {kind !== "archive" && (
        <Choice
          label="Verify the restore"
          hint="Every document is read back from the target, as with --verify."
          name="verify"
          defaultChecked={request.verify}
        />
      )}
      {kind === "uri" && (
        <>
          <Choice
            label="Replace collections that exist at the target"
            hint="Each is replaced once its copy is complete, as with --drop. The review lists them."
            name="drop"
            defaultChecked={request.drop}
          />
          <Choice
            label="Allow an older version of MongoDB at the target"
            name="older"
            defaultChecked={request.allow_older_target}
          />
        </>
      )}
    </Form>
  );
}
