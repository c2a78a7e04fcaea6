// The command lines that do the same as a request.

import type {
  Destination,
  DiffRequest,
  RestoreRequest,
  RewindRequest,
  Topology,
  UndoRequest,
} from "../../generated/api.ts";
import { instantText } from "./instant.ts";

type Flags = Record<string, string | string[] | boolean | null | undefined>;

function quoted(text: string) {
  return /^[\w.,:/=@+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

function command(verb: string, name: string, flags: Flags) {
  const options = Object.entries(flags).flatMap(([flag, values]) =>
    [values].flat().flatMap((value) => {
      if (typeof value !== "string") return value ? `--${flag}` : [];
      return `--${flag}${value.startsWith("-") ? "=" : " "}${quoted(value)}`;
    }),
  );
  return ["headwater", verb, quoted(name), ...options].join(" ");
}

/** The code that reads a backup writes NAME for its deployment, in these commands. */
const PLACEHOLDER = /(?<=`headwater (?:changes|deployment show|diff|open|restore|timeline|verify \w+) )NAME(?=[ `])/g;

/** A message of a daemon with the deployment in the commands that it advises. */
export function withDeployment(message: string, name: string | undefined) {
  return name ? message.replace(PLACEHOLDER, () => quoted(name)) : message;
}

function topologyFlags(of: Topology): Flags {
  if (of === "standalone") return {};
  if ("replica_set" in of) return { "replica-set": of.replica_set.name, member: of.replica_set.hosts.join(",") };
  return { "cluster-member": Object.entries(of.cluster.hosts).map(([name, hosts]) => `${name}=${hosts.join(",")}`) };
}

/** A connection string with a secret belongs neither on the screen nor into a shell's list of commands. */
function targetFlags(to: Destination): Flags {
  const hasSecret = (uri: string) => /@|password|secret|token/i.test(uri);
  if (to === "archive") return { "to-archive": "dump.archive" };
  if ("dbpath" in to) return { "to-dbpath": "data", ...topologyFlags(to.dbpath) };
  if ("uri" in to) return hasSecret(to.uri) ? { "to-uri-file": "target.uri" } : { "to-uri": to.uri };
  const targets = Object.entries(to.cluster).map(([member, uri]) => `${member}=${uri}`);
  return targets.some(hasSecret) ? { "to-cluster-file": "target.uri" } : { "to-cluster": targets };
}

export function restoreCommand(name: string, request: RestoreRequest) {
  return command("restore", request.replica_set ? `${name}/${request.replica_set}` : name, {
    at: instantText(request.at),
    "ns-include": request.include,
    "ns-exclude": request.exclude,
    "ns-rename": request.rename?.map(({ from, to }) => `${from}=${to}`),
    "with-users": request.with_users && !request.all_users,
    "all-users": request.all_users,
    "with-settings": request.with_settings,
    "skip-collections": request.skip_collections,
    "no-expiry": request.no_expiry,
    drop: request.drop,
    "allow-older-target": request.allow_older_target,
    ...targetFlags(request.to),
    mongod: request.verify && request.to !== "archive" && "dbpath" in request.to,
    verify: request.verify,
  });
}

export function undoCommand(name: string, { selection, ...request }: UndoRequest) {
  return command("undo", name, {
    incident: selection.incident,
    row: selection.rows,
    "except-row": selection.except_rows,
    ns: selection.namespaces,
    op: selection.operations,
    fields: selection.fields,
    session: selection.session,
    transaction: selection.transaction,
    "written-by": selection.written_by,
    filter: selection.filter,
    "filter-before": selection.filter_before,
    "filter-after": selection.filter_after,
    since: selection.since && instantText(selection.since),
    until: selection.until && instantText(selection.until),
    prefer: request.prefer,
    counter: request.counters,
    "keep-field": request.keep_fields,
    ...targetFlags({ uri: request.uri }),
  });
}

export function rewindCommand(name: string, request: RewindRequest) {
  return command("rewind", name, {
    ns: request.namespace,
    to: instantText(request.to),
    only: request.only?.map((operation) => operation.replace(/e?$/, "ed")),
    "keep-newer": request.keep_newer && instantText(request.keep_newer),
    ...targetFlags({ uri: request.uri }),
  });
}

export function diffCommand(name: string, { from, to, to_source, namespaces }: DiffRequest) {
  return command("diff", name, { from: instantText(from), to: to_source ? "source" : instantText(to), ns: namespaces });
}

/** The hosts in a connection string. */
export function hostsOf(uri: string) {
  return uri.match(/:\/\/(?:[^/]*@)?([^/?]*)/)?.[1] ?? "";
}

/** Whether two connection strings name a common server. Different names of one server are not recognised. */
export function haveCommonHost(a: string, b: string) {
  const hosts = (uri: string) =>
    hostsOf(uri)
      .toLowerCase()
      .split(",")
      .map((host) => host.replace(/:27017$/, ""));
  return hosts(a).some((host) => host && hosts(b).includes(host));
}
