import { useState } from "preact/hooks";
import type { RewindRequest } from "../../generated/api";
import { NamespaceTree } from "../browse/NamespaceTree";
import { instantText } from "../model/instant";
import { useDeployment } from "../state/deployment";
import { parameter } from "../state/route";
import { Form, type FormValues } from "../ui/Form";
import { Choice, Field } from "../ui/fields";
import { Instant, UserText } from "../ui/text";
import { RewindReview } from "./RewindReview";
import { SourceFields, uriOf } from "./ServerFields";
import { InstantStep, type StepProps, Wizard } from "./Wizard";

type Props = StepProps<RewindRequest>;

const UNDO = [
  { operation: "delete", label: "Bring back deleted documents" },
  { operation: "update", label: "Revert updated documents" },
  { operation: "insert", label: "Remove inserted documents" },
] as const;
const OPERATIONS = UNDO.map(({ operation }) => operation);

export function RewindTab() {
  const initial: RewindRequest = {
    to: "latest",
    namespace: parameter("ns") ?? "",
    only: OPERATIONS.filter((operation) => operation === (parameter("only") ?? "delete")),
    uri: "",
    dry_run: true,
  };
  return (
    <Wizard
      title="Rewind"
      about="Returns whole documents of one collection at the source to an earlier state. That also reverts what applications wrote to them."
      initial={initial}
      steps={{ When, What, Where, Review: RewindReview }}
    />
  );
}

function When({ request, next }: Props) {
  return (
    <>
      <p>Choose a point in time before the mistake. The Timeline tab finds the exact one under Changes.</p>
      <InstantStep at={request.to} onNext={(to) => next({ to })} />
    </>
  );
}

function What({ request, next, back }: Props) {
  const { pin } = useDeployment();
  const [namespace, setNamespace] = useState(request.namespace);
  const end =
    request.keep_newer === undefined ? parameter("to") : request.keep_newer && instantText(request.keep_newer);
  async function submit(values: FormValues) {
    const only = OPERATIONS.filter(values.checked);
    if (!namespace) throw new Error("Choose a collection.");
    if (only.length === 0) throw new Error("Choose at least one kind of change to undo.");
    next({ namespace, only, keep_newer: values.text("end") ? await pin(values.text("end")) : null });
  }
  return (
    <Form submit="Next" buttons={back} onSubmit={submit}>
      <p>
        Choose the collection to return to <Instant at={request.to} />.
      </p>
      <NamespaceTree
        at={request.to}
        current={namespace}
        collection={(name, label) => (
          <Choice
            type="radio"
            name="collection"
            label={label}
            checked={name === namespace}
            onChange={() => setNamespace(name)}
          />
        )}
      />
      <p role="status">
        Collection:{" "}
        <span class="name">
          <UserText>{namespace || "none chosen"}</UserText>
        </span>
      </p>
      <fieldset class="options" aria-label="What is undone">
        {UNDO.map(({ operation, label }) => (
          <Choice key={operation} name={operation} label={label} defaultChecked={request.only?.includes(operation)} />
        ))}
      </fieldset>
      <Field
        label="End of the mistake (optional)"
        name="end"
        defaultValue={end ?? ""}
        hint="Documents that changed after this point in time are left alone. Ordinary changes up to it are undone with the mistake; without it, all later ones too."
      />
    </Form>
  );
}

function Where({ request, next, back }: Props) {
  return (
    <Form submit="Next" buttons={back} onSubmit={(values) => next({ uri: uriOf(values) })}>
      <SourceFields uri={request.uri} />
    </Form>
  );
}
