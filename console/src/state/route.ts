// The place in the console. It is the fragment of the address, so that the daemon serves one page only.

import { signal } from "@preact/signals";
import { mayLeave } from "./leaving";

function read() {
  const address = location.hash.startsWith("#/") ? location.hash.slice(2) : "";
  const [path = "", query] = address.split("?");
  return { address, path: path.split("/"), query: new URLSearchParams(query) };
}

export const route = signal(read());

addEventListener("hashchange", ({ oldURL }) => {
  if (mayLeave()) route.value = read();
  else history.replaceState(null, "", oldURL);
});

export function parameter(name: string) {
  return route.value.query.get(name) ?? undefined;
}

export function deploymentLink(name: string, tab = "timeline", query: Record<string, string> = {}) {
  const search = new URLSearchParams(query).toString();
  return `#/deployments/${name}/${tab}${search && `?${search}`}`;
}
