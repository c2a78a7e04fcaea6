// A real mongod, daemon and agent, in a temporary folder.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { MongoClient } from "mongodb";
import type { CreatedKey, DeploymentView, KeyRole, Position } from "../../generated/api.ts";
import { comparePositions, positionText } from "../../src/model/instant.ts";

/** Only a hang takes this long, also on a loaded machine. */
export const PATIENCE_MS = 120_000;
/** Above the ports of the tests in Rust, and below those that the kernel uses for outgoing connections. */
const PORTS = { from: 19_000, to: 19_400 };

/** Repeats `attempt` until it gives something. Errors count as not yet. */
export async function eventually<T>(what: string, attempt: () => Promise<T>) {
  let cause: unknown;
  for (const deadline = Date.now() + PATIENCE_MS; Date.now() < deadline; await sleep(100)) {
    try {
      const result = await attempt();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
  }
  throw new Error(`waited in vain for ${what}`, { cause });
}

function variable(name: string) {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set; run this by \`cargo xtask console test\``);
  return value;
}

/** Returns nothing if the port is in use. */
function listen(port: number) {
  const server = createServer().listen(port, "127.0.0.1").unref();
  return once(server, "listening").then(
    () => server,
    () => undefined,
  );
}

/** A port is unused until its server has started. So a listener on the next one reserves it until this process ends. */
export async function freePort() {
  for (let port = PORTS.from; port < PORTS.to; port += 2) {
    const reservation = await listen(port + 1);
    const trial = reservation && (await listen(port));
    if (!trial) continue;

    await once(trial.close(), "close");
    return port;
  }
  throw new Error("no free port on the loopback interface");
}

export class Servers {
  readonly folder = mkdtempSync(join(tmpdir(), "headwater-console-"));
  private readonly headwater = join(this.folder, "headwater");
  private readonly children: ChildProcess[] = [];
  private readonly clients: MongoClient[] = [];
  private readonly expectedErrors: string[] = [];
  private readonly headwaterLogs: string[] = [];
  private masterKeys = "";
  private daemonLog = "";
  url = "";
  /** Further variables for the programs that start from now on. */
  settings: Record<string, string> = {};

  constructor() {
    // Copied commands call the program by this name, whatever that of the file is.
    symlinkSync(resolve(variable("HEADWATER_BIN")), this.headwater);
    process.on("exit", () => this.kill());
  }

  get adminKey() {
    return readFileSync(join(this.folder, "node/admin.key"), "utf8").trim();
  }

  async startMongod(replicaSet?: string) {
    const port = String(await freePort());
    mkdirSync(join(this.folder, port));
    const flags = ["--port", port, "--dbpath", port, "--nounixsocket", "--wiredTigerCacheSizeGB=0.25"];
    flags.push("--setParameter=enableTestCommands=1");
    if (replicaSet) flags.push("--replSet", replicaSet, "--setParameter=periodicNoopIntervalSecs=1");
    this.spawn(variable("HEADWATER_TEST_MONGOD"), flags);
    const host = `127.0.0.1:${port}`;
    const client = new MongoClient(`mongodb://${host}/?directConnection=true`, {
      serverSelectionTimeoutMS: PATIENCE_MS,
    });
    this.clients.push(client);
    const admin = client.db("admin");
    if (replicaSet) await admin.command({ replSetInitiate: { _id: replicaSet, members: [{ _id: 0, host }] } });
    await eventually("a primary", async () => (await admin.command({ hello: 1 })).isWritablePrimary);
    /** Switches a fail point on, and returns the function that switches it off. */
    async function failPoint(configureFailPoint: string, data = {}) {
      await admin.command({ configureFailPoint, mode: "alwaysOn", data });
      return () => admin.command({ configureFailPoint, mode: "off" });
    }
    return { client, host, failPoint, uri: `mongodb://${host}/${replicaSet ? `?replicaSet=${replicaSet}` : ""}` };
  }

  async startDaemon() {
    const address = `127.0.0.1:${await freePort()}`;
    this.url = `http://${address}`;
    this.addMasterKey("first");
    this.daemonLog = this.spawnDaemon("node", address);
    await eventually("the daemon", () => this.call("GET", "status"));
  }

  async joinDaemon() {
    const port = await freePort();
    this.spawnDaemon(
      `node-${port}`,
      `127.0.0.1:${port}`,
      "--join",
      new URL(this.url).host,
      "--cluster-key",
      "node/cluster.key",
    );
  }

  /** Makes a new master key the current one. */
  addMasterKey(name: string) {
    this.masterKeys = `${name} ${randomBytes(32).toString("hex")}\n${this.masterKeys}`;
    writeFileSync(join(this.folder, "master.keys"), this.masterKeys, { mode: 0o600 });
  }

  /** How often the first daemon has logged a text. */
  logged(text: string) {
    return readFileSync(this.daemonLog, "utf8").split(text).length - 1;
  }

  async startAgent(deployments: string[]) {
    writeFileSync(join(this.folder, "agent.key"), await this.createKey("agent", "agent", deployments), { mode: 0o600 });
    this.spawn(this.headwater, ["agent", "--service", this.url, "--key-file", "agent.key", "--id-file", "agent.id"]);
  }

  async createKey(name: string, role: KeyRole, deployments: string[] = []) {
    return (await this.call<CreatedKey>("POST", "access/keys", { name, role, deployments })).key;
  }

  async call<T>(method: string, path: string, body?: unknown, key = this.adminKey): Promise<T> {
    const headers = { authorization: `Bearer ${key}`, "content-type": "application/json", connection: "close" };
    const response = await fetch(`${this.url}/api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
    return response.json();
  }

  /** Runs a command line as a user would paste it, and returns its JSON. */
  async shell<T>(line: string): Promise<T> {
    const env = { PATH: this.folder, HOME: this.folder, HEADWATER_KEY_FILE: "node/admin.key" };
    const { stdout } = await promisify(execFile)("/bin/sh", ["-c", `${line} --output json`], { cwd: this.folder, env });
    return JSON.parse(stdout);
  }

  /** Waits until everything that the source has written can be restored, and returns that instant. */
  async stored(name: string, source: MongoClient) {
    const { t, i }: Position = (await source.db("admin").command({ hello: 1 })).lastWrite.opTime.ts;
    await eventually(`the backup of ${name}`, async () => {
      const range = (await this.call<DeploymentView>("GET", `deployments/${name}`)).replica_sets[0]?.restorable;
      return range && comparePositions(range.to, { t, i }) >= 0;
    });
    return positionText({ t, i });
  }

  /** Permits errors with this text in the logs. */
  expectError(text: string): void {
    this.expectedErrors.push(text);
  }

  async stop() {
    await Promise.all(this.clients.map((client) => client.close()));
    await Promise.all(this.kill().map((child) => once(child, "exit")));
    const lines = this.headwaterLogs.flatMap((path) => readFileSync(path, "utf8").split("\n"));
    // As in the tests of the daemon, an agent may report the state of a source.
    const errors = lines
      .filter((line) => /panicked|^\S+ +ERROR (?!.*source (not reachable|refuses))/.test(line))
      .filter((line) => !this.expectedErrors.some((text) => line.includes(text)));
    if (process.env.HEADWATER_KEEP) console.log(`Data and logs are in ${this.folder}`);
    else rmSync(this.folder, { recursive: true });
    if (errors.length > 0) throw new Error(`unexpected in the logs:\n${errors.join("\n")}`);
  }

  private kill() {
    return this.children.filter((child) => child.kill("SIGKILL"));
  }

  private spawnDaemon(dir: string, address: string, ...flags: string[]) {
    const shared = ["--store", `file:${this.folder}/store`, "--master-key-file", "master.keys"];
    return this.spawn(this.headwater, ["daemon", "--dir", dir, "--listen", address, ...shared, ...flags]);
  }

  /** Returns the path of the log. */
  private spawn(program: string, flags: string[]) {
    const path = join(this.folder, `${this.children.length}.log`);
    const log = openSync(path, "a");
    // The disk of the machine may be nearly full, and no test is to depend on that.
    const env = { HOME: this.folder, HEADWATER_ALERTS_FREE_SPACE: "0%", ...this.settings };
    this.children.push(spawn(program, flags, { cwd: this.folder, env, stdio: ["ignore", log, log] }));
    if (program === this.headwater) this.headwaterLogs.push(path);
    return path;
  }
}
