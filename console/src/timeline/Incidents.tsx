import { useState } from "preact/hooks";
import type { Incident, IncidentState } from "../../generated/api";
import { spaced } from "../model/format";
import { positionText } from "../model/instant";
import { Select } from "../ui/fields";
import { Badge, Notice, type Tone } from "../ui/status";
import { Time, UserText } from "../ui/text";
import { UndoLink } from "./changes";

const TONES: Record<IncidentState, Tone> = {
  open: "warning",
  partly_undone: "warning",
  unclear: "info",
  undone: "good",
};

const DECISIONS = {
  open: "Not decided",
  undo: "Part of the mistake: undo it too",
  keep: "Not part of it: keep it",
};
type Decision = keyof typeof DECISIONS;

/** A daemon of 0.4.0 sends no harm. */
const isLesser = ({ harm, selection }: Incident) => !selection && (harm === "small" || harm === "addition");

/** The daemon sends the gravest incident first. */
export function Incidents({ of }: { of: Incident[] }) {
  const grave = of.filter((incident) => !isLesser(incident));
  const lesser = of.filter((incident) => isLesser(incident) && incident.state !== "undone");
  return (
    <section aria-label="Incidents">
      {grave.length === 0 && <Notice tone="info">Nothing stands out.</Notice>}
      {grave.map((incident) => (
        <IncidentNotice key={positionText(incident.first) + incident.summary} of={incident} />
      ))}
      {lesser.length > 0 && (
        <p>
          Additions and small changes, which are mostly intended:{" "}
          <UserText>{lesser.map(({ summary }) => summary).join("; ")}</UserText>
        </p>
      )}
    </section>
  );
}

function IncidentNotice({ of: { summary, reason, state, first, selection, left = [] } }: { of: Incident }) {
  const [decisions, setDecisions] = useState<Record<string, Decision>>({});

  /** A daemon of 0.4.0 rejects even an empty list. */
  function rowsTo(decision: Decision) {
    const rows = left.map(({ row }) => row).filter((row) => decisions[row] === decision);
    return rows.length > 0 ? rows : undefined;
  }

  return (
    <Notice tone={TONES[state]}>
      <p>
        <Badge tone={TONES[state]}>{spaced(state)}</Badge> <Time of={first} />:{" "}
        <strong>
          <UserText>{summary}</UserText>
        </strong>
      </p>
      <p>
        <UserText>{reason}</UserText>
      </p>
      {left.map(({ row, summary }) => (
        <Select
          key={row}
          label={`Left: ${summary}`}
          options={DECISIONS}
          value={decisions[row] ?? "open"}
          onValue={(decision: Decision) => setDecisions({ ...decisions, [row]: decision })}
        />
      ))}
      {selection && (
        <UndoLink
          selection={{ ...selection, rows: rowsTo("undo"), except_rows: rowsTo("keep") }}
          about={summary}
          label="Undo this incident"
        />
      )}
    </Notice>
  );
}
