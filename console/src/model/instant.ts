// Instants as users type them. Every form here means the same to `--at` on the command line.

import type { At, Position } from "../../generated/api.ts";
import { formatTime, formatZoned, offsetMs, type Zone } from "./format.ts";

export const INSTANT_EXAMPLES =
  "latest, -15m, 15:25, 2026-11-22 10:33:11, a snapshot id, or an oplog position such as 1795343068,24";
export const DAY_MS = 86_400_000;
const UNIT_MS: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: DAY_MS };

/** `sourceAheadMs` is how far the source's clock is ahead of `now`. A time ago counts by that clock. */
export function parseInstant(typed: string, zone: Zone, now = Date.now(), sourceAheadMs = 0): At {
  const text = typed.trim().replace(/, to its end$/, "");
  if (text === "latest") return "latest";
  if (/^\d{8}T\d{6}Z-\w+$/.test(text)) return { snapshot: text };
  const position = parsePosition(text, zone);
  if (position) return { position };
  const [, amount, unit = ""] = text.match(/^-(\d{1,5})([smhd])$/) ?? [];
  if (amount) return { wall_clock: now + sourceAheadMs - Number(amount) * (UNIT_MS[unit] ?? 0) };
  if (/^\d\d?:\d\d(:\d\d)?$/.test(text)) {
    const today = now + offsetMs(now, zone);
    const on = (day: number) => parseTime(`${formatTime(day, "utc").slice(0, 10)} ${text}`, zone);
    return { wall_clock: on(today) <= now ? on(today) : on(today - DAY_MS) };
  }
  return { wall_clock: parseTime(text, zone) };
}

/** Reads an oplog position as Headwater prints it: `1795343591,42`, `2026-11-22T10:33:11Z,42`, or both. */
function parsePosition(text: string, zone: Zone): Position | undefined {
  const [, inParentheses] = text.match(/\(([^()]+)\)$/) ?? [];
  const [, seconds, ordinal] = (inParentheses ?? text).match(/^(.+), ?(\d{1,10})$/) ?? [];
  if (!seconds) return undefined;

  const i = Number(ordinal);
  if (/^\d{1,10}$/.test(seconds)) return { t: Number(seconds), i };

  // Directly after the seconds of a time, a comma would begin their fraction.
  const hasZone = /(Z|UTC|[+-]\d\d:\d\d)$/.test(seconds);
  return hasZone ? { t: parseTime(seconds, zone) / 1000, i } : undefined;
}

/** Reads a date with a time. A local time that a change of the clocks skips or repeats is refused. */
export function parseTime(text: string, zone: Zone): number {
  const form = /^(\d{4}-\d\d-\d\d)[ T](\d\d?:\d\d)(:\d\d)? ?(Z|UTC|[+-][01]\d:[0-5]\d)?$/;
  const [, day, minute = "", second = ":00", offset] = text.match(form) ?? [];
  const clock = `${day}T${minute.padStart(5, "0")}${second}`;
  const inUtc = Date.parse(`${clock}Z`);
  if (Number.isNaN(inUtc) || !new Date(inUtc).toISOString().startsWith(clock)) {
    throw new Error(`“${text.slice(0, 60)}” is not a point in time. Write it like 2026-11-22 10:33:11.`);
  }
  if (offset) return Date.parse(clock + offset.replace("UTC", "Z"));
  const candidates = new Set([-DAY_MS, DAY_MS].map((shift) => inUtc - offsetMs(inUtc + shift, zone)));
  const [first, other] = [...candidates].filter((ms) => ms + offsetMs(ms, zone) === inUtc);
  if (first === undefined) throw new Error(`The clocks skipped ${text}. Choose a time before or after it.`);
  if (other === undefined) return first;
  throw new Error(`${text} occurred twice. Write ${formatZoned(first, zone)} or ${formatZoned(other, zone)}.`);
}

export function positionText({ t, i }: Position) {
  return `${t},${i}`;
}

export function instantText(at: At) {
  if (at === "latest") return at;
  if ("snapshot" in at) return at.snapshot;
  return "position" in at ? positionText(at.position) : formatZoned(at.wall_clock, "utc");
}

export function comparePositions(a: Position, b: Position) {
  return a.t - b.t || a.i - b.i;
}
