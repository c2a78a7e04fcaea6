// Text from users and daemons. It is isolated, so that right-to-left text cannot reorder what stands beside it.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { At } from "../../generated/api";
import { withDeployment } from "../model/commands";
import { counted, formatPoint, formatTime, formatZoned, type Moment, toMs, withZone } from "../model/format";
import { instantText, positionText } from "../model/instant";
import { timeZone } from "../state/preferences";
import { route } from "../state/route";

/** More than the longest namespace, so that no name of a collection is ever shortened. */
const SHOWN_CHARACTERS = 300;
/** A table widens its column for a text up to this length. Longer ones break, so that the other columns stay visible. */
const UNBROKEN_CHARACTERS = 24;

export function UserText({ children: text }: { children: string }) {
  const [isWhole, setWhole] = useState(false);
  if (text.length <= UNBROKEN_CHARACTERS) return <bdi class="short">{text}</bdi>;
  if (text.length <= SHOWN_CHARACTERS) return <bdi>{text}</bdi>;
  return (
    <>
      <bdi>{isWhole ? text : `${text.slice(0, SHOWN_CHARACTERS)}…`}</bdi>{" "}
      <button type="button" class="link" onClick={() => setWhole(!isWhole)}>
        {isWhole ? "Show less" : `Show all ${counted(text.length, "character")}`}
      </button>
    </>
  );
}

/** A message of a daemon, which has commands in backquotes. Its other times get the chosen zone. */
export function Message({ children: text }: { children: string }) {
  const [section, id] = route.value.path;
  return (
    <bdi dir="ltr">
      {withDeployment(text, section === "deployments" ? id : undefined)
        .split(/`([^`]+)`/)
        .map((part, index) => (index % 2 ? <code key={index}>{part}</code> : withZone(part, timeZone.value)))}
    </bdi>
  );
}

export function Time({ of }: { of: Moment | null | undefined }) {
  if (of == null) return <>–</>;
  const title = `${formatPoint(of, "local")}\n${formatPoint(of, "utc")}`;
  const isPosition = typeof of === "object";
  return (
    <time dateTime={new Date(toMs(of)).toISOString()} title={title}>
      {isPosition ? formatPoint(of, timeZone.value) : formatTime(of, timeZone.value)}
    </time>
  );
}

export function Instant({ at }: { at: At }) {
  if (at === "latest" || "snapshot" in at) return <>{instantText(at)}</>;
  if ("wall_clock" in at) return <>{formatZoned(at.wall_clock, timeZone.value)}</>;
  return (
    <>
      {formatPoint(at.position, timeZone.value)} <span class="muted">({positionText(at.position)})</span>
    </>
  );
}

/** A value with a second, quieter line. */
export function Detailed({ children, detail }: { children: ComponentChildren; detail: ComponentChildren }) {
  return (
    <>
      {children}
      <small>{detail}</small>
    </>
  );
}
