// States, warnings and errors. Each has a text, so that colour is never the only sign.

import { CircleAlert, CircleCheck, Info, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { BackupState } from "../../generated/api";
import { spaced } from "../model/format";
import type { Loading } from "../state/requests";
import { Message } from "./text";

export type Tone = "good" | "info" | "warning" | "bad";

const ICONS = { good: CircleCheck, info: Info, warning: TriangleAlert, bad: CircleAlert };
const STATE_TONES: Partial<Record<BackupState, Tone>> = {
  protected: "good",
  copying: "info",
  behind: "warning",
  stopped: "warning",
};

export function toneOf(state: BackupState) {
  return STATE_TONES[state] ?? "bad";
}

export function Badge({ tone, children }: { tone?: Tone; children: string }) {
  return (
    <span class="badge" data-tone={tone}>
      {children}
    </span>
  );
}

export function StateBadge({ state }: { state: BackupState }) {
  return <Badge tone={toneOf(state)}>{spaced(state)}</Badge>;
}

/** Shows nothing without children, so that an optional error needs no condition. */
export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  if (!children) return null;
  const Icon = ICONS[tone];
  return (
    <div class="notice" data-tone={tone} role={tone === "bad" ? "alert" : "status"}>
      <Icon />
      <div>{typeof children === "string" ? <Message>{children}</Message> : children}</div>
    </div>
  );
}

export function Remarks({ of = [] }: { of?: string[] }) {
  return (
    <>
      {of.map((text) => (
        <Notice key={text} tone="warning">
          {text}
        </Notice>
      ))}
    </>
  );
}

/** Shows the answer to a request once it is there. */
export function Loaded<T>({ from, children }: { from: Loading<T>; children: (data: T) => ComponentChildren }) {
  const { data, error, retry } = from;
  return (
    <>
      {error && (
        <Notice tone="bad">
          <Message>{error}</Message>{" "}
          <button type="button" class="link" onClick={retry}>
            Try again
          </button>
          {data !== undefined && <p>What you see below is out of date.</p>}
        </Notice>
      )}
      {data !== undefined && children(data)}
      {data === undefined && !error && (
        <p class="empty loading" role="status">
          Loading…
        </p>
      )}
    </>
  );
}
