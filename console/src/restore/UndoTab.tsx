import { useState } from "preact/hooks";
import type { Selection, UndoRequest } from "../../generated/api";
import { parameter } from "../state/route";
import { Form, type FormValues } from "../ui/Form";
import { ListField, Select } from "../ui/fields";
import { Facts } from "../ui/layout";
import { Notice } from "../ui/status";
import { Instant, UserText } from "../ui/text";
import { SourceFields, uriOf } from "./ServerFields";
import { UndoReview } from "./UndoReview";
import { type StepProps, Wizard } from "./Wizard";

const PREFERENCES = {
  none: "Leave the document as it is, and list it",
  later: "Keep the later value",
  earlier: "Write the value from before the mistake",
};

/** The daemon checks the selection, and the plan shows it. */
function linkedSelection(): Selection | undefined {
  try {
    return JSON.parse(parameter("selection") ?? "");
  } catch {
    return undefined;
  }
}

export function UndoTab() {
  const selection = linkedSelection();
  if (!selection) return <Notice tone="info">Choose an incident or a row under Changes, in the Timeline tab.</Notice>;
  const initial: UndoRequest = { selection, uri: "", dry_run: true };
  return (
    <Wizard
      title="Undo"
      about="Reverts the chosen changes at the source, field by field, and keeps all others."
      initial={initial}
      steps={{ Where, Review: UndoReview }}
    />
  );
}

/** The link can say anything, so the review shows what the daemon has selected. */
function Chosen({ selection: { since, until, fields, filter } }: { selection: Selection }) {
  const about = parameter("about");
  return (
    <Facts
      of={{
        Chosen: about && <UserText>{about}</UserText>,
        Fields: !!fields?.length && <UserText>{fields.join("; ")}</UserText>,
        Documents: filter && <UserText>{filter}</UserText>,
        After: since && <Instant at={since} />,
        "Up to": until && <Instant at={until} />,
      }}
    />
  );
}

function Where({ request, next }: StepProps<UndoRequest>) {
  const [prefer, setPrefer] = useState<keyof typeof PREFERENCES>(request.prefer ?? "none");
  function submit(values: FormValues) {
    next({
      uri: uriOf(values),
      prefer: prefer === "none" ? null : prefer,
      counters: values.list("counters"),
      keep_fields: values.list("keep"),
    });
  }
  return (
    <Form submit="Next" onSubmit={submit}>
      <Chosen selection={request.selection} />
      <SourceFields uri={request.uri} />
      <Select
        label="If a later write changed the same field"
        options={PREFERENCES}
        value={prefer}
        onValue={setPrefer}
      />
      <ListField
        label="Counters (optional)"
        name="counters"
        initial={request.counters}
        hint="One path per line. Later changes of these numbers count as increments, and stay."
      />
      <ListField
        label="Fields to leave alone (optional)"
        name="keep"
        initial={request.keep_fields}
        hint="One path per line, such as updatedAt."
      />
    </Form>
  );
}
