// The servers that start on a restored data directory.

import type { Topology } from "../../generated/api";
import type { FormValues } from "../ui/Form";
import { Field } from "../ui/fields";

const EXAMPLE = "db1:27017, db2:27017, db3:27017";

/** Reads the fields. `members` are those of a sharded cluster. */
export function topologyOf(values: FormValues, members: string[]): Topology {
  const hostsIn = (field: string): string[] => values.text(field).match(/[^\s,]+/g) ?? [];
  const named = members
    .map((name) => [name, hostsIn(`hosts-${name}`)] as const)
    .filter(([, hosts]) => hosts.length > 0);
  if (named.length > 0) return { cluster: { hosts: Object.fromEntries(named), only: null } };
  const set = { name: values.text("set"), hosts: hostsIn("hosts") };
  return set.name || set.hosts.length > 0 ? { replica_set: set } : "standalone";
}

export function TopologyFields({ before = "standalone", members }: { before?: Topology; members: string[] }) {
  const set = before !== "standalone" && "replica_set" in before ? before.replica_set : undefined;
  const cluster = before !== "standalone" && "cluster" in before ? before.cluster : undefined;
  if (members.length > 0)
    return members.map((name) => (
      <Field
        key={name}
        label={`New servers of ${name} (optional)`}
        name={`hosts-${name}`}
        placeholder={EXAMPLE}
        defaultValue={cluster?.hosts[name]?.join(", ")}
      />
    ));
  return (
    <>
      <Field
        label="New replica set (optional)"
        name="set"
        defaultValue={set?.name}
        hint="Without one, the directory is for a standalone server."
      />
      <Field label="Its members" name="hosts" placeholder={EXAMPLE} defaultValue={set?.hosts.join(", ")} />
    </>
  );
}
