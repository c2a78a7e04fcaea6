// People sign in through a genuine OpenID Connect provider, in the console and on the command line.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createHash, createHmac, generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, test } from "node:test";
import type { AuditView, KeyView, SignedIn, SignInOffer } from "../generated/api.ts";
import { CLIENT_SECRET, signed, signedBy, startProvider, type Token } from "./environment/provider.ts";
import { eventually, PATIENCE_MS, Servers } from "./environment/servers.ts";
import { launch, User } from "./environment/user.ts";

const USAGE = 2;
const AUTH = 6;
const RETRY = 75;

const provider = await startProvider();
const servers = new Servers();
writeFileSync(join(servers.folder, "client.secret"), `${CLIENT_SECRET}\n`);
servers.settings = {
  HEADWATER_ACCESS_SIGN_IN_ISSUER: provider.issuer,
  HEADWATER_ACCESS_SIGN_IN_CLIENT_ID: "headwater",
  HEADWATER_ACCESS_SIGN_IN_CLIENT_SECRET_FILE: "client.secret",
  HEADWATER_ACCESS_SIGN_IN_GRANTS:
    "[{value: dba, role: restorer, deployments: [shop]}, {value: platform, role: admin}]",
};
await servers.startDaemon();
const browser = await launch();
after(async () => {
  provider.stop();
  await browser.close();
  await servers.stop();
});
afterEach(() => {
  provider.wire.forge = undefined;
});

const newHome = () => mkdtempSync(join(servers.folder, "home-"));
const keys = () => servers.call<KeyView[]>("GET", "access/keys");

/** Starts a command of somebody who has no key file. */
function start(home: string, ...words: string[]) {
  const env = { HOME: home, HEADWATER_SERVICE: servers.url };
  const child = spawn(join(servers.folder, "headwater"), words, { env, timeout: PATIENCE_MS });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream.on("data", (piece) => {
      output += piece;
    });
  }
  return {
    paste: (line: string) => child.stdin.write(`${line}\n`),
    page: () => eventually("the provider's page", async () => output.match(/^(http\S+)\n/m)?.[1]),
    ended: once(child, "close").then(([code]) => ({ code, output })),
  };
}

/** Signs in as over SSH, by pasting the last address of the browser. */
async function login(user: string, { home = newHome(), flags = [] as string[], change = (_: URL) => {} } = {}) {
  const command = start(home, "login", "--no-browser", ...flags);
  const answer = await provider.logIn(await command.page(), user);
  change(answer);
  command.paste(answer.href);
  return command.ended;
}

/** Runs the first `headwater login` that a message advises. */
function followAdvice(output: string, user: string, home = newHome()) {
  const advice = output.match(/`headwater login([^`]*)`/);
  assert.ok(advice, output);
  return login(user, { home, flags: advice[1]?.split(" ").filter(Boolean) });
}

async function inBrowser(url: string, act: (user: User) => Promise<void>) {
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  await page.goto(url);
  await act(new User(page, "mouse")).finally(() => page.close());
}

async function logInAs(user: User, name: string) {
  await user.type("User", name);
  await user.press("Log in");
}

test("the console signs a person in, lets them choose a role, and returns to their page", async () => {
  await inBrowser(`${servers.url}/#/keys`, async (user) => {
    await user.press("Use single sign-on");
    await logInAs(user, "bob");
    await user.press("Continue as admin");
    await logInAs(user, "bob");
    await user.sees("by signing in", user.row("bob_example.com-", "admin"));
    assert.equal(user.page.url(), `${servers.url}/#/keys`);
  });
});

test("the console rejects a person without a grant, and the answer to another sign-in", async () => {
  await inBrowser(servers.url, async (user) => {
    await user.press("Use single sign-on");
    await logInAs(user, "eve");
    await user.sees(/has no role/);

    await user.press("Use single sign-on");
    await user.page.getByLabel("User").waitFor();
    await user.page.goto(`${servers.url}/?code=foreign&state=foreign`);
    await user.sees(/another state/);
  });
});

test("`headwater login` gets a key that expires, and a revocation ends all keys of the person", async () => {
  const [home, otherHome] = [newHome(), newHome()];
  const command = start(home, "login", "--no-browser");
  await inBrowser(await command.page(), async (user) => {
    await logInAs(user, "ann");
    await user.sees(/You can close this page/);
  });
  assert.match((await command.ended).output, /signed in as ann_example.com-\w+, with the role restorer/);
  assert.equal(statSync(join(home, ".local/state/headwater/logins.json")).mode & 0o777, 0o600);
  assert.equal((await start(home, "deployment", "list").ended).code, 0);
  assert.match((await start(home, "access", "list").ended).output, /its role is restorer/);
  const elsewhere = servers.url.replace("127.0.0.1", "localhost");
  assert.match((await start(home, "status", "--service", elsewhere).ended).output, /no API key was found/);

  const key = (await keys()).find(({ person }) => person?.subject === "ann");
  assert.ok(key?.expires);
  assert.deepEqual([key.deployments, Date.parse(key.expires) - Date.parse(key.created)], [["shop"], 8 * 3600_000]);
  const [entry] = await servers.call<AuditView[]>("GET", "access/log");
  assert.deepEqual([entry?.what, entry?.key, entry?.peer, entry?.outcome], ["login", key.id, "127.0.0.1", "done"]);

  assert.equal((await login("ann", { home: otherHome })).code, 0);
  await servers.call("DELETE", `access/keys/${key.name}`);
  for (const each of [home, otherHome]) assert.equal((await start(each, "deployment", "list").ended).code, AUTH);
});

test("a person with several roles chooses one of them, and no other", async () => {
  const undecided = await login("bob");
  assert.equal(undecided.code, USAGE);
  assert.match(undecided.output, /--role restorer` or `.*--role admin`/);
  assert.match((await followAdvice(undecided.output, "bob")).output, /with the role restorer/);
  assert.match((await login("ann", { flags: ["--role", "admin"] })).output, /no grant of the role admin/);
});

test("a forged token, a foreign answer and a person without a grant get no key", async () => {
  const { rsa, curve } = provider;
  const claiming = (changed: object) => (token: Token) =>
    signedBy(rsa.privateKey, { ...token, claims: { ...token.claims, ...changed } });
  const headed = (token: Token, header: Token["header"]) => ({ ...token, header });

  // The forger's tokens pass as long as they are true, so each rejection below is due to its one change.
  const byCurve = (token: Token) => signedBy(curve.privateKey, headed(token, { alg: "ES256", kid: "curve" }));
  for (const forge of [claiming({}), byCurve]) {
    provider.wire.forge = forge;
    assert.equal((await login("ann")).code, 0);
  }

  const before = await keys();
  const stranger = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;
  const publicKey = rsa.publicKey.export({ format: "pem", type: "spki" });
  const withPublicKey = (message: Buffer) => createHmac("sha256", publicKey).update(message).digest();
  const forgeries: [RegExp, (token: Token) => string][] = [
    [/another issuer/, claiming({ iss: "https://login.example.com" })],
    [/another audience/, claiming({ aud: "another client" })],
    [/lacks the claim aud/, claiming({ aud: undefined })],
    [/another nonce/, claiming({ nonce: "another" })],
    [/has expired/, claiming({ exp: Math.floor(Date.now() / 1000) - 3600 })],
    [/matches the signature/, (token) => signedBy(stranger, token)],
    [/accepted algorithm/, (token) => signed(headed(token, { alg: "none" }), () => Buffer.alloc(0))],
    [/accepted algorithm/, (token) => signed(headed(token, { alg: "HS256", kid: "rsa" }), withPublicKey)],
  ];
  const rejects = ({ code, output }: { code: number; output: string }, reason: RegExp) => {
    assert.match(output, reason);
    assert.equal(code, AUTH);
  };
  for (const [reason, forge] of forgeries) {
    provider.wire.forge = forge;
    rejects(await login("ann"), reason);
  }

  provider.wire.forge = undefined;
  rejects(await login("ann", { change: (answer) => answer.searchParams.set("state", "another") }), /another state/);
  rejects(await login("eve"), /eve_example.com-\w+ has no role/);
  assert.deepEqual(await keys(), before);
  assert.ok(servers.logged('what="login" count=') > 0);
});

test("a code works once, and only with its verifier", async () => {
  const verifier = "v".repeat(43);
  const redirect_uri = "http://127.0.0.1:9/";
  const page = new URL((await servers.call<SignInOffer>("GET", "sign-in")).authorization_url ?? "");
  const code_challenge = createHash("sha256").update(verifier).digest("base64url");
  for (const pair of Object.entries({ redirect_uri, code_challenge, nonce: "n" })) page.searchParams.set(...pair);
  const newCode = async () => (await provider.logIn(page.href, "ann")).searchParams.get("code");
  const redeem = (code: string | null, verifier: string) =>
    servers.call<SignedIn>("POST", "sign-in", { code, verifier, redirect_uri, nonce: "n" }, "none");

  await assert.rejects(redeem(await newCode(), "w".repeat(43)), /401.*does not take the code/);
  const code = await newCode();
  assert.equal((await redeem(code, verifier)).key?.role, "restorer");
  await assert.rejects(redeem(code, verifier), /401.*does not take the code/);
});

test("a command without a valid sign-in says how to get one", async () => {
  const home = newHome();
  const list = () => start(home, "deployment", "list").ended;
  assert.equal((await followAdvice((await list()).output, "ann", home)).code, 0);

  const file = join(home, ".local/state/headwater/logins.json");
  writeFileSync(file, readFileSync(file, "utf8").replace(/"expires": "\d{4}/, '"expires": "2020'));
  const { output } = await list();
  assert.match(output, /your sign-in expired/);
  await followAdvice(output, "ann", home);
  assert.equal((await list()).code, 0);
});

test("keys work while the provider is down", async () => {
  const home = newHome();
  assert.equal((await login("ann", { home })).code, 0);
  const { code, output } = await login("ann", { change: provider.stop });
  assert.match(output, /identity provider cannot be used.*Existing API keys still work/s);
  assert.equal(code, RETRY);
  assert.equal((await start(home, "deployment", "list").ended).code, 0);
});
