// Numbers and times as text.

import type { Position, StorageView } from "../../generated/api.ts";

export type Zone = "local" | "utc";
/** Milliseconds since 1970, RFC 3339, or an oplog position. */
export type Moment = number | string | Position;

export function toMs(moment: Moment) {
  return typeof moment === "object" ? moment.t * 1000 : new Date(moment).getTime();
}

export function offsetMs(ms: number, zone: Zone) {
  return zone === "utc" ? 0 : new Date(ms).getTimezoneOffset() * -60_000;
}

/** `2026-11-22 10:33:11` */
export function formatTime(moment: Moment, zone: Zone) {
  const ms = toMs(moment);
  return new Date(ms + offsetMs(ms, zone)).toISOString().slice(0, -5).replace("T", " ");
}

/** `2026-11-22 10:33:11 +01:00`, which means the same everywhere. */
export function formatZoned(moment: Moment, zone: Zone) {
  const offset = offsetMs(toMs(moment), zone);
  const hours = new Date(Math.abs(offset)).toISOString().slice(11, 16);
  return `${formatTime(moment, zone)} ${offset === 0 ? "UTC" : (offset < 0 ? "-" : "+") + hours}`;
}

/** No oplog entry has this ordinal: it stands for the end of a second. */
const END_OF_SECOND = 2 ** 32 - 1;

/** `2026-11-22 10:33:11 +01:00,42` for an oplog position. Without its ordinal, the time would mean the whole second. */
export function formatPoint(moment: Moment, zone: Zone): string {
  const time = formatZoned(moment, zone);
  return typeof moment === "object" && moment.i < END_OF_SECOND ? `${time},${moment.i}` : time;
}

/** Rewrites the RFC 3339 times in a text. */
export function withZone(text: string, zone: Zone) {
  return text.replace(/\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ/g, (time) =>
    Number.isNaN(toMs(time)) ? time : formatZoned(time, zone),
  );
}

export function formatCount(count: number) {
  return count.toLocaleString("en-US");
}

export function counted(count: number, noun: string) {
  return `${formatCount(count)} ${noun}${count === 1 ? "" : "s"}`;
}

export function formatBytes(bytes: number) {
  if (bytes < 1024) return `${bytes} B`;
  const power = Math.floor(Math.log2(bytes) / 10);
  return `${(bytes / 1024 ** power).toFixed(1)} ${"KMGTPE"[power - 1]}iB`;
}

export function formatSpan(seconds: number) {
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 2 * 86_400) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86_400)} days`;
}

export function formatSpace(storage: StorageView | null) {
  return storage ? formatBytes(storage.blocks_bytes + storage.oplog_bytes) : "–";
}

export function formatGrowth(storage: StorageView | null) {
  const bytes = storage?.new_bytes_per_day;
  return bytes == null ? "growth not known yet" : `+${formatBytes(bytes)} a day`;
}

/** `no agent` for `no_agent` */
export function spaced(name: string) {
  return name.replaceAll("_", " ");
}

export function behindText({ seconds, reason }: { seconds: number; reason: string }) {
  return `The backup ended ${formatSpan(seconds)} before your request, and may lack later writes: ${reason}`;
}
