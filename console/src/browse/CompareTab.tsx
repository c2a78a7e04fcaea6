import { useState } from "preact/hooks";
import type { DiffRequest } from "../../generated/api";
import { collect } from "../api/lines";
import { diffCommand } from "../model/commands";
import { formatCount } from "../model/format";
import { InstantStep, type StepProps, Wizard } from "../restore/Wizard";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { route } from "../state/route";
import { Dialog } from "../ui/actions";
import { SameCommand } from "../ui/Copyable";
import { Form } from "../ui/Form";
import { Choice } from "../ui/fields";
import { Facts } from "../ui/layout";
import { Table, useGrowing } from "../ui/lists";
import { Loaded, Notice, Remarks } from "../ui/status";
import { Instant, UserText } from "../ui/text";
import { DocumentView } from "./DocumentView";
import { NamespacePicker } from "./NamespacePicker";

type Props = StepProps<DiffRequest>;

/** More than anyone reads in a dialog. `headwater diff --show` prints all. */
const DOCUMENTS_SHOWN = 500;

export function CompareTab() {
  const initial: DiffRequest = {
    from: "latest",
    to: "latest",
    namespaces: route.value.query.getAll("ns"),
  };
  return (
    <Wizard
      title="Compare"
      about="Shows what differs between two points in time. Nothing is written."
      initial={initial}
      steps={{ From, What, To, Result }}
    />
  );
}

function From({ request, next }: Props) {
  return <InstantStep at={request.from} onNext={(from) => next({ from })} />;
}

function What({ request, next, back }: Props) {
  const [namespaces, setNamespaces] = useState(request.namespaces ?? []);
  return (
    <Form submit="Next" buttons={back} onSubmit={() => next({ namespaces })}>
      <NamespacePicker at={request.from} chosen={namespaces} onChosen={setNamespaces} />
    </Form>
  );
}

function To({ request, next, back }: Props) {
  const [isLive, setLive] = useState(request.to_source ?? false);
  return (
    <>
      <fieldset class="options" aria-label="Compare with">
        <Choice
          type="radio"
          name="side"
          label="Another point in time"
          hint="Reads only what differs, from the backup"
          checked={!isLive}
          onChange={() => setLive(false)}
        />
        <Choice
          type="radio"
          name="side"
          label="The live database"
          hint="Reads the chosen collections in full, from the primary"
          checked={isLive}
          onChange={() => setLive(true)}
        />
      </fieldset>
      {isLive ? (
        <Form submit="Next" buttons={back} onSubmit={() => next({ to: "latest", to_source: true })} />
      ) : (
        <InstantStep at={request.to} linked="to" back={back} onNext={(to) => next({ to, to_source: false })} />
      )}
    </>
  );
}

function Result({ request, back }: Props) {
  const { api, name } = useDeployment();
  const [opened, setOpened] = useState<string>();
  return (
    <>
      <Facts
        of={{
          From: <Instant at={request.from} />,
          To: request.to_source ? "the live database" : <Instant at={request.to} />,
        }}
      />
      <Loaded from={useLoad((abort) => collect(api.diff(request, abort)))}>
        {({ collection = [], remark, truncated }) => (
          <>
            <Remarks of={remark} />
            <Notice tone="warning">{truncated && "Further collections differ. The command below lists all."}</Notice>
            <Table
              label="Collections that differ"
              rows={collection}
              id={(row) => row.namespace}
              empty="Nothing differs."
              columns={{
                Collection: (row) => <UserText>{row.namespace}</UserText>,
                Added: (row) => formatCount(row.added),
                Removed: (row) => formatCount(row.removed),
                Changed: (row) => formatCount(row.changed),
                Definition: (row) => row.definition.join(", ") || null,
              }}
              actions={(row) => (
                <button type="button" onClick={() => setOpened(row.namespace)}>
                  Show documents
                </button>
              )}
            />
          </>
        )}
      </Loaded>
      <SameCommand text={diffCommand(name, request)} />
      <div class="row buttons">{back}</div>
      {opened && (
        <Dialog title={`Differences in ${opened}`} onClose={() => setOpened(undefined)}>
          <Differences request={{ ...request, namespaces: [opened], show: true }} />
        </Dialog>
      )}
    </>
  );
}

function Differences({ request }: { request: DiffRequest }) {
  const { api } = useDeployment();
  const loading = useLoad((abort) => collect(api.diff(request, abort), DOCUMENTS_SHOWN));
  const [shown, more] = useGrowing(loading.data?.difference ?? []);
  return (
    <Loaded from={loading}>
      {({ truncated }) => (
        <>
          <Notice tone="info">{truncated && "Further documents differ. `headwater diff --show` prints all."}</Notice>
          {shown.length === 0 && <p class="empty">No document differs.</p>}
          {shown.map(({ before, after }, index) => (
            <div key={index} class="pair difference">
              <div>
                <small>Before</small>
                <DocumentView json={before} other={after} mark="del" />
              </div>
              <div>
                <small>After</small>
                <DocumentView json={after} other={before} mark="ins" />
              </div>
            </div>
          ))}
          {more}
        </>
      )}
    </Loaded>
  );
}
