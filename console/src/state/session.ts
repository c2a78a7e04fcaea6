// The API key. It is kept in this tab only, and forgotten after an hour without input.

import { signal } from "@preact/signals";
import type { CallerView } from "../../generated/api";

const IDLE_MS = 3_600_000;
const IDLE_CHECK_MS = 10_000;
const KEY = "headwater.key";
const LAST_INPUT = "headwater.lastInput";

export const apiKey = signal(sessionStorage.getItem(KEY));
export const caller = signal<CallerView | undefined>(undefined);
export const signOutReason = signal("");

export type Right = "operate" | "restore" | "administer" | "audit";

/** Decides only what is offered: the daemon checks every request itself. */
export function may(right?: Right) {
  return !right || caller.value?.[`may_${right}`] === true;
}

export function signIn(key: string) {
  sessionStorage.setItem(KEY, key);
  sessionStorage.setItem(LAST_INPUT, String(Date.now()));
  caller.value = undefined;
  apiKey.value = key;
}

export function signOut(reason = "") {
  sessionStorage.removeItem(KEY);
  signOutReason.value = reason;
  apiKey.value = null;
  caller.value = undefined;
}

function signOutIfIdle() {
  if (apiKey.value && Date.now() - Number(sessionStorage.getItem(LAST_INPUT)) >= IDLE_MS) {
    signOut("You were signed out after an hour of inactivity.");
  }
}

function takeKeyFromAddress() {
  if (!location.hash.startsWith("#key=")) return;
  signIn(new URLSearchParams(location.hash.slice(1)).get("key") ?? "");
  location.replace("#/");
}

export function watchSession() {
  takeKeyFromAddress();
  addEventListener("hashchange", takeKeyFromAddress);
  signOutIfIdle();
  setInterval(signOutIfIdle, IDLE_CHECK_MS);
  for (const event of ["pointerdown", "keydown", "wheel"]) {
    addEventListener(event, () => {
      // Timers do not run while a laptop sleeps, so the first input afterwards must not prolong the session.
      signOutIfIdle();
      sessionStorage.setItem(LAST_INPUT, String(Date.now()));
    });
  }
}
