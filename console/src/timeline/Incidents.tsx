import type { Incident, IncidentState } from "../../generated/api";
import { spaced } from "../model/format";
import { positionText } from "../model/instant";
import { Badge, Notice, type Tone } from "../ui/status";
import { Time, UserText } from "../ui/text";
import { UndoLink } from "./changes";

const TONES: Record<IncidentState, Tone> = {
  open: "warning",
  partly_undone: "warning",
  unclear: "info",
  undone: "good",
};

/** The daemon sends the gravest incident first. */
export function Incidents({ of }: { of: Incident[] }) {
  if (of.length === 0) return <Notice tone="info">Nothing stands out.</Notice>;
  return (
    <section aria-label="Incidents">
      {of.map(({ summary, reason, state, first, selection }) => (
        <Notice key={positionText(first) + summary} tone={TONES[state]}>
          <p>
            <Badge tone={TONES[state]}>{spaced(state)}</Badge> <Time of={first} />:{" "}
            <strong>
              <UserText>{summary}</UserText>
            </strong>
          </p>
          <p>
            <UserText>{reason}</UserText>
          </p>
          {selection && <UndoLink selection={selection} about={summary} label="Undo this incident" />}
        </Notice>
      ))}
    </section>
  );
}
