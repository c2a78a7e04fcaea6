// Choices that the browser remembers.

import { signal } from "@preact/signals";
import type { Zone } from "../model/format";

function remembered<T extends string>(name: string, first: T, ...others: T[]) {
  const key = `headwater.${name}`;
  const choice = signal(others.find((value) => value === localStorage.getItem(key)) ?? first);
  choice.subscribe((value) => localStorage.setItem(key, value));
  return choice;
}

export const timeZone = remembered<Zone>("zone", "local", "utc");
export const theme = remembered("theme", "system", "light", "dark");

theme.subscribe((value) => document.documentElement.setAttribute("data-theme", value));
