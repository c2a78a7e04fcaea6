// A genuine OpenID Connect provider, whose ID tokens a test can forge on their way to the daemon.

import { generateKeyPairSync, type KeyObject, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import Provider from "oidc-provider";
import { freePort } from "./servers.ts";

export const CLIENT_SECRET = "a secret with + and %";
const GROUPS: Record<string, string[]> = { ann: ["dba"], bob: ["dba", "platform"], eve: ["guests"] };

export type Token = { header: Record<string, unknown>; claims: Record<string, unknown> };

export function signed({ header, claims }: Token, signature: (message: Buffer) => Buffer) {
  const message = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${message}.${signature(Buffer.from(message)).toString("base64url")}`;
}

export function signedBy(key: KeyObject, token: Token) {
  return signed(token, (message) => sign("sha256", message, { key, dsaEncoding: "ieee-p1363" }));
}

export async function startProvider() {
  const port = await freePort();
  const issuer = `http://127.0.0.1:${port}`;
  const rsa = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const curve = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const provider = new Provider(issuer, {
    // The loopback address of a native application may have any port.
    clients: [
      {
        client_id: "headwater",
        client_secret: CLIENT_SECRET,
        application_type: "native",
        redirect_uris: ["http://127.0.0.1/"],
      },
    ],
    jwks: {
      keys: [
        { ...rsa.privateKey.export({ format: "jwk" }), kid: "rsa" },
        { ...curve.privateKey.export({ format: "jwk" }), kid: "curve" },
      ],
    },
    cookies: { keys: ["cookies"] },
    claims: { profile: ["preferred_username"], groups: ["groups"] },
    conformIdTokenClaims: false,
    pkce: { required: () => true },
    ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
    // The built-in pages load a font from the internet.
    features: { devInteractions: { enabled: false } },
    findAccount: (_, id) => ({
      accountId: id,
      claims: () => ({ sub: id, preferred_username: `${id}@example.com`, groups: GROUPS[id] }),
    }),
  });

  const wire: { forge?: (token: Token) => string } = {};
  provider.use(async (context, next) => {
    await next();
    const answer = context.body as { id_token?: string } | undefined;
    if (!wire.forge || !answer?.id_token) return;
    const [header, claims] = answer.id_token
      .split(".", 2)
      .map((part) => JSON.parse(atob(part.replaceAll("-", "+").replaceAll("_", "/"))));
    answer.id_token = wire.forge({ header, claims });
  });

  const serve = provider.callback();
  const server = createServer(async (request, response) => {
    const url = new URL(request.url ?? "", issuer);
    if (!url.pathname.startsWith("/interaction/")) return serve(request, response);
    const accountId = url.searchParams.get("user");
    if (!accountId) {
      response.setHeader("content-type", "text/html");
      return response.end("<form><label>User <input name=user></label><button>Log in</button></form>");
    }
    const grant = new provider.Grant({ accountId, clientId: "headwater" });
    grant.addOIDCScope("openid profile groups");
    const result = { login: { accountId }, consent: { grantId: await grant.save() } };
    return provider.interactionFinished(request, response, result);
  });
  await once(server.listen(port, "127.0.0.1"), "listening");

  /** Signs in on a page of the provider as a browser would, and returns the address that it is sent back to. */
  async function logIn(page: string, user: string) {
    const cookies = new Map<string, string>();
    let url = new URL(page);
    while (url.origin === issuer) {
      if (url.pathname.startsWith("/interaction/")) url.searchParams.set("user", user);
      const response = await fetch(url, { redirect: "manual", headers: { cookie: [...cookies.values()].join("; ") } });
      for (const line of response.headers.getSetCookie()) {
        cookies.set(line.slice(0, line.indexOf("=")), line.slice(0, line.indexOf(";")));
      }
      const next = response.headers.get("location");
      if (!next) throw new Error(`${url}: ${await response.text()}`);
      url = new URL(next, url);
    }
    return url;
  }

  function stop() {
    server.close();
    server.closeAllConnections();
  }
  return { issuer, rsa, curve, wire, logIn, stop };
}
