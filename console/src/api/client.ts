// Sends requests with the key, and turns every refusal into an error with the daemon's message.

import createClient from "openapi-fetch";
import type { paths, Refusal } from "../../generated/api";
import { apiKey, caller, signOut } from "../state/session";

/** A daemon that hangs must not leave an old, healthy state on the screen. Reads of state take seconds at most. */
const GET_TIMEOUT_MS = 30_000;
/** The doctor waits up to a minute for nodes and sources that do not answer, and must still be able to report them. */
const DOCTOR_TIMEOUT_MS = 120_000;

async function send(request: Request): Promise<Response> {
  const key = apiKey.value;
  if (key) request.headers.set("authorization", `Bearer ${key}`);
  const readsState = request.method === "GET" && !/\/restores\/\d+\/archive$/.test(request.url);
  const timeoutMs = request.url.endsWith("/api/v1/doctor") ? DOCTOR_TIMEOUT_MS : GET_TIMEOUT_MS;
  const abort = readsState ? AbortSignal.timeout(timeoutMs) : request.signal;
  const response = await fetch(request.clone(), { cache: "no-store", signal: abort }).catch(() => {
    throw new Error("The daemon does not answer. Check that it is running and reachable from this computer.");
  });
  if (response.ok) return response;
  const refusal: Partial<Refusal> = await response.json().catch(() => ({}));
  if (refusal.still_planning) {
    await new Promise((resolve) => setTimeout(resolve, 1000 * Number(response.headers.get("retry-after") ?? 1)));
    return send(request);
  }
  const isOfPresentKey = key !== null && key === apiKey.value;
  if (isOfPresentKey && response.status === 401) {
    signOut(
      caller.value ? "Your key is no longer valid. Sign in with another one." : "This key is unknown, or was revoked.",
    );
  } else if (isOfPresentKey && response.status === 403 && !caller.value) {
    signOut("An agent key cannot sign in. Use a key of any other role.");
  }
  throw new Error(refusal.message ?? `The daemon answered with status ${response.status}.`);
}

// The address is relative, so that a reverse proxy can serve the console below any path.
export const serviceUrl = new URL(".", location.href).href.replace(/\/$/, "");
export const client = createClient<paths>({ baseUrl: serviceUrl, fetch: send });

export async function answerOf<T>(request: Promise<{ data?: T }>): Promise<T> {
  const { data } = await request;
  if (data === undefined) throw new Error("The daemon sent an empty response.");
  return data;
}
