import type { Burst, ChangesRequest } from "../../generated/api";
import { formatCount, formatSpan } from "../model/format";
import { comparePositions, parseInstant, positionText } from "../model/instant";
import { useDeployment } from "../state/deployment";
import { timeZone } from "../state/preferences";
import { deploymentLink } from "../state/route";
import { Form, type FormValues } from "../ui/Form";
import { Field } from "../ui/fields";
import { Table } from "../ui/lists";
import { Detailed, Time, UserText } from "../ui/text";
import { OperationBadge } from "./OperationBadge";

export function ChangeSearch({ onSearch }: { onSearch: (request: ChangesRequest) => void }) {
  function submit({ text, list }: FormValues) {
    const instant = (name: string) => (text(name) ? parseInstant(text(name), timeZone.value) : null);
    onSearch({ since: instant("since"), until: instant("until"), namespaces: list("namespace") });
  }
  return (
    <div class="inline-form">
      <Form submit="Search" onSubmit={submit}>
        <Field label="Collections" name="namespace" placeholder="all, or a pattern such as shop.*" />
        <Field label="Since" name="since" placeholder="-1h" />
        <Field label="Until" name="until" placeholder="latest" />
      </Form>
    </div>
  );
}

export function Bursts({ bursts }: { bursts: Burst[] }) {
  const { name } = useDeployment();
  function actions({ before, last, namespace, is_database, operation }: Burst) {
    const link = (tab: string) =>
      deploymentLink(name, tab, { at: positionText(before), to: positionText(last), ns: namespace });
    // No link leads to a rewind: a burst may include the writes of applications, and it would take those back too.
    return (
      operation !== "create" && (
        <>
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
    <Table
      label="Changes"
      rows={bursts.toSorted((a, b) => comparePositions(b.first, a.first))}
      id={(burst) => positionText(burst.first) + burst.operation + burst.namespace}
      empty="No change was found. To search further back, enter a time such as -2d under Since."
      actions={actions}
      columns={{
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
        Count: (burst) => formatCount(burst.count),
      }}
    />
  );
}
