import { useState } from "preact/hooks";
import type { Burst, ChangesRequest, DocumentDiff, Selection } from "../../generated/api";
import { collect } from "../api/lines";
import { DocumentView } from "../browse/DocumentView";
import { counted, formatCount, formatSpan, spaced } from "../model/format";
import { comparePositions, positionText } from "../model/instant";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { deploymentLink } from "../state/route";
import { Dialog } from "../ui/actions";
import { Form, type FormValues } from "../ui/Form";
import { Field } from "../ui/fields";
import { Table } from "../ui/lists";
import { Loaded } from "../ui/status";
import { Detailed, Time, UserText } from "../ui/text";
import { OperationBadge } from "./OperationBadge";

/** An example is searched this long after the first change: a transaction over shards is logged after it commits. */
const EXAMPLE_SECONDS = 5;

export function ChangeSearch({ onSearch }: { onSearch: (request: ChangesRequest) => void }) {
  const { readInstant } = useDeployment();
  function submit({ text, list }: FormValues) {
    const instant = (name: string) => (text(name) ? readInstant(text(name)) : null);
    onSearch({
      since: instant("since"),
      until: instant("until"),
      namespaces: list("namespace"),
      filter: text("filter") || null,
    });
  }
  return (
    <div class="inline-form">
      <Form submit="Search" onSubmit={submit}>
        <Field label="Collections" name="namespace" placeholder="all, or a pattern such as shop.*" />
        <Field label="Documents" name="filter" placeholder="all, or a filter" />
        <Field label="Since" name="since" placeholder="-1h" />
        <Field label="Until" name="until" placeholder="latest" />
      </Form>
    </div>
  );
}

/** `about` says what was chosen, since an incident's selection is only an id. */
export function UndoLink({ selection, about, label }: { selection: Selection; about: string; label: string }) {
  const { name } = useDeployment();
  return (
    <a class="button" href={deploymentLink(name, "undo", { selection: JSON.stringify(selection), about })}>
      {label}
    </a>
  );
}

export function Example({ of: { before, after }, titles }: { of: DocumentDiff; titles: [string, string] }) {
  const sides = [
    { json: before, other: after, mark: "del" },
    { json: after, other: before, mark: "ins" },
  ] as const;
  return (
    <div class="pair difference">
      {sides.map((side, index) => (
        <div key={side.mark}>
          <small>{titles[index]}</small>
          <DocumentView {...side} />
        </div>
      ))}
    </div>
  );
}

/** The oplog has no old values, so an example is read only when the user asks for it. */
function ExampleOf({ burst, filter }: { burst: Burst; filter?: string | null }) {
  const { api } = useDeployment();
  const request: ChangesRequest = {
    namespaces: [burst.namespace],
    operations: [burst.operation],
    fields: burst.fields ? [burst.fields] : [],
    session: burst.session,
    since: { position: burst.before },
    until: { position: { t: burst.first.t + EXAMPLE_SECONDS, i: 0 } },
    filter,
    example: true,
  };
  const loading = useLoad((abort) => collect(api.changes(request, abort)));
  const example = loading.data?.difference?.[0];
  return (
    <Loaded from={loading}>
      {() =>
        example ? <Example of={example} titles={["Before", "After"]} /> : <p class="empty">No example was found.</p>
      }
    </Loaded>
  );
}

function originOf({ run, routine, is_steady, transaction, session }: Burst) {
  if (run) return `written by the undo or rewind ${run}`;
  if (routine) return `ordinary work: ${routine}`;
  if (is_steady) return "steady traffic";
  if (transaction) return "one transaction";
  if (session === "none") return "no session";
  return session === "any" ? "several sessions" : "one session";
}

function fieldsOf({ operation, fields }: Burst) {
  if (operation !== "update" || fields === "*") return "whole documents";
  return fields ? <UserText>{fields.replaceAll(",", ", ")}</UserText> : "other fields";
}

const isOfDocuments = ({ operation }: Burst) => ["insert", "update", "delete"].includes(operation);

const describe = ({ count, operation, namespace }: Burst) =>
  `${formatCount(count)} × ${spaced(operation)} in ${namespace}`;

/** Applications write all the time, or in sessions. */
const isOrdinary = (burst: Burst) =>
  !burst.incident && !burst.run && (burst.is_steady || (isOfDocuments(burst) && burst.session !== "none"));

export function Bursts({ bursts, search: { filter, namespaces } }: { bursts: Burst[]; search: ChangesRequest }) {
  const [isUnfolded, setUnfolded] = useState(false);
  const shown = isUnfolded || filter || namespaces?.length ? bursts : bursts.filter((burst) => !isOrdinary(burst));
  const [opened, setOpened] = useState<Burst>();
  const [checked, setChecked] = useState<string[]>([]);
  const { name } = useDeployment();

  function checkBox(burst: Burst) {
    const { row } = burst;
    if (!row) return null;
    const toggle = () => setChecked((rows) => (rows.includes(row) ? rows.filter((id) => id !== row) : [...rows, row]));
    return (
      <input
        type="checkbox"
        aria-label={`Select ${describe(burst)}`}
        checked={checked.includes(row)}
        onChange={toggle}
      />
    );
  }

  function actions(burst: Burst) {
    const { before, last, namespace, is_database, operation, row } = burst;
    const selection = row ? { rows: [row], filter } : burst.selection;
    const link = (tab: string) =>
      deploymentLink(name, tab, { at: positionText(before), to: positionText(last), ns: namespace });
    // No link leads to a rewind: a burst may include the writes of applications, and it would take those back too.
    return (
      operation !== "create" && (
        <>
          {selection && <UndoLink selection={selection} about={describe(burst)} label="Undo" />}
          {isOfDocuments(burst) && (
            <button type="button" aria-haspopup="dialog" onClick={() => setOpened(burst)}>
              Example
            </button>
          )}
          {!is_database && (
            <a class="button" href={link("browse")}>
              Browse
            </a>
          )}
          <a class="button" href={link("compare")}>
            Compare
          </a>
          <a class="button" href={link("restore")}>
            Restore
          </a>
        </>
      )
    );
  }
  return (
    <>
      <Table
        label="Changes"
        rows={shown.toSorted((a, b) => comparePositions(b.first, a.first))}
        id={(burst) => positionText(burst.first) + burst.operation + burst.namespace + burst.fields + burst.session}
        empty={`No ${bursts.length > 0 ? "unusual " : ""}change was found. To search further back, enter a time such as -2d under Since.`}
        actions={actions}
        columns={{
          Select: checkBox,
          Time: ({ first, last }) => (
            <Detailed detail={last.t > first.t && `for ${formatSpan(last.t - first.t)}`}>
              <Time of={first} />
            </Detailed>
          ),
          Operation: (burst) => <OperationBadge operation={burst.operation} />,
          Collection: ({ namespace, renamed_to }) => (
            <Detailed
              detail={
                renamed_to && (
                  <>
                    to <UserText>{renamed_to}</UserText>
                  </>
                )
              }
            >
              <UserText>{namespace}</UserText>
            </Detailed>
          ),
          Fields: (burst) =>
            isOfDocuments(burst) ? <Detailed detail={originOf(burst)}>{fieldsOf(burst)}</Detailed> : null,
          Count: (burst) => formatCount(burst.count),
        }}
      />
      {checked.length > 0 && (
        <div class="row buttons">
          <UndoLink
            selection={{ rows: checked, filter }}
            about={bursts
              .filter(({ row }) => row && checked.includes(row))
              .map(describe)
              .join("; ")}
            label={`Undo ${counted(checked.length, "selected row")}`}
          />
        </div>
      )}
      {shown.length < bursts.length && (
        <div class="row buttons">
          <button type="button" onClick={() => setUnfolded(true)}>
            {`Show ordinary traffic (${formatCount(bursts.length - shown.length)})`}
          </button>
        </div>
      )}
      {opened && (
        <Dialog title="One of these changes" onClose={() => setOpened(undefined)}>
          <ExampleOf burst={opened} filter={filter} />
        </Dialog>
      )}
    </>
  );
}
