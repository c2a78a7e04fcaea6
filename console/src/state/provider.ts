// Signing in through the identity provider. This tab makes the secrets and checks the state; a daemon redeems the code.

import { signal } from "@preact/signals";
import type { KeyRole } from "../../generated/api";
import { serviceUrl } from "../api/client";
import { service } from "../api/service";
import { signIn, signOut } from "./session";

const ATTEMPT = "headwater.signIn";
const REDIRECT_URI = `${serviceUrl}/`;

/** What the tab remembers while it shows the provider's pages. */
type Attempt = { state: string; nonce: string; verifier: string; route: string; role?: KeyRole };

/** The roles of a person who must choose one. */
export const rolesToChoose = signal<KeyRole[]>([]);
export const isRedeeming = signal(false);

function base64Url(bytes: Uint8Array): string {
  return btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
}

function secret(): string {
  return base64Url(crypto.getRandomValues(new Uint8Array(32)));
}

export async function visitProvider(authorizationUrl: string, role?: KeyRole): Promise<void> {
  if (!isSecureContext) throw new Error("Signing in through the provider needs a console with HTTPS.");
  const attempt: Attempt = { state: secret(), nonce: secret(), verifier: secret(), route: location.hash, role };
  const challenge = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(attempt.verifier));

  const page = new URL(authorizationUrl);
  page.searchParams.set("redirect_uri", REDIRECT_URI);
  page.searchParams.set("state", attempt.state);
  page.searchParams.set("nonce", attempt.nonce);
  page.searchParams.set("code_challenge", base64Url(new Uint8Array(challenge)));
  sessionStorage.setItem(ATTEMPT, JSON.stringify(attempt));
  location.assign(page);
}

async function redeem(answer: URLSearchParams, attempt: Attempt | null): Promise<void> {
  if (!attempt || answer.get("state") !== attempt.state) {
    throw new Error("The answer has another state, so it belongs to another sign-in. Sign in again.");
  }
  const code = answer.get("code");
  if (!code) throw new Error(`The provider says: ${answer.get("error_description") ?? answer.get("error")}`);

  const { nonce, verifier, role } = attempt;
  const { key, roles } = await service.signIn({ code, nonce, verifier, role, redirect_uri: REDIRECT_URI });
  if (attempt.route) location.replace(attempt.route);
  if (key) signIn(key.key);
  else rolesToChoose.value = roles;
}

/** Completes a sign-in if the provider has sent the browser here. */
export function takeAnswerOfProvider(): void {
  const answer = new URLSearchParams(location.search);
  if (!answer.has("code") && !answer.has("error")) return;

  const attempt: Attempt | null = JSON.parse(sessionStorage.getItem(ATTEMPT) ?? "null");
  sessionStorage.removeItem(ATTEMPT);
  history.replaceState(null, "", REDIRECT_URI);
  isRedeeming.value = true;
  redeem(answer, attempt)
    .catch((error: Error) => signOut(error.message))
    .finally(() => {
      isRedeeming.value = false;
    });
}
