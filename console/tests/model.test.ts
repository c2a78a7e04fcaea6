// The functions that need no browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { SnapshotView } from "../generated/api.ts";
import { deploymentOf, remedyOf } from "../src/model/alerts.ts";
import { haveCommonHost, restoreCommand, withDeployment } from "../src/model/commands.ts";
import { fieldsOf } from "../src/model/document.ts";
import { formatPoint, withZone } from "../src/model/format.ts";
import { dailyGrowth, storedSize } from "../src/model/history.ts";
import { instantText, parseInstant } from "../src/model/instant.ts";
import { joinLogin, splitLogin } from "../src/model/login.ts";
import { isLastSound, lostPoints, lostRanges } from "../src/model/losses.ts";
import { gapsOf } from "../src/model/viewport.ts";

process.env.TZ = "Europe/Berlin";

const range = (from: number, to: number) => ({ from: { t: from, i: 1 }, to: { t: to, i: 1 } });

test("only a time ago counts by the clock of the source", () => {
  const now = Date.parse("2026-11-22T10:00Z");
  const read = (text: string) => parseInstant(text, "utc", now, -3_600_000);
  assert.deepEqual(read("-15m"), { wall_clock: Date.parse("2026-11-22T08:45Z") });
  assert.deepEqual(read("8:30"), { wall_clock: Date.parse("2026-11-22T08:30Z") });
});

test("times are read in the chosen zone, and a time of day is the last such one", () => {
  const now = Date.parse("2026-11-22T10:00Z");
  for (const [text, zone, wanted] of [
    ["-15m", "local", "2026-11-22T09:45Z"],
    ["10:30", "local", "2026-11-22T09:30Z"],
    ["10:30", "utc", "2026-11-21T10:30Z"],
    ["2026-07-01 9:05:07", "local", "2026-07-01T07:05:07Z"],
    ["2026-07-01 09:05 -03:30", "utc", "2026-07-01T12:35Z"],
  ] as const) {
    const at = parseInstant(text, zone, now);
    assert.deepEqual(at, { wall_clock: Date.parse(wanted) }, text);
    assert.deepEqual(parseInstant(instantText(at), zone), at);
  }
});

test("a printed position means that position when it is typed back", () => {
  const position = { t: 1795343591, i: 42 };
  const ofDaemon = "2026-11-22T10:33:11Z,42";
  const printed = [
    ofDaemon,
    `${ofDaemon} (1795343591,42)`,
    withZone(ofDaemon, "local"),
    formatPoint(position, "local"),
    formatPoint(position, "utc"),
  ];
  for (const text of printed) assert.deepEqual(parseInstant(text, "local"), { position }, text);
  assert.throws(() => parseInstant("2026-11-22 10:33:11,42", "utc"), /not a point in time/);
});

test("a text that means no instant, or two, is refused", () => {
  for (const text of ["", "3/4/2026", "2026-02-30 10:00", "25:00", "-1y"])
    assert.throws(() => parseInstant(text, "utc"), /not a point in time/);
  assert.throws(() => parseInstant("2026-03-29 02:30", "local"), /skipped/);
  assert.throws(() => parseInstant("2026-10-25 02:30", "local"), /\+02:00 or .*\+01:00/);
});

test("fields keep their order, their duplicates and their digits", () => {
  assert.deepEqual(fieldsOf("{}"), []);
  assert.deepEqual(fieldsOf(String.raw`{"b":9007199254740993,"1":{"x":[1,"}"]},"b":"\\","\":,":1.0}`), [
    ["b", "9007199254740993"],
    ["1", '{"x":[1,"}"]}'],
    ["b", '"\\\\"'],
    ['":,', "1.0"],
  ]);
});

test("a command quotes names and has no password", () => {
  const line = restoreCommand("shop", {
    at: "latest",
    include: ["-a.it's"],
    drop: true,
    to: { uri: "mongodb://ann:pw@db/" },
  });
  assert.equal(
    line,
    String.raw`headwater restore shop --at latest --ns-include='-a.it'\''s' --drop --to-uri-file target.uri`,
  );
});

test("a gap is what no range covers", () => {
  assert.deepEqual(gapsOf([range(60, 70), range(10, 50), range(20, 30)]), [range(50, 60)]);
});

test("instants are lost with the first snapshot of a range, and with that of a repair", () => {
  const own = { replica_set: "shop/rs0", incarnation: 1 };
  const snapshots = ["sync", "schedule", "repair"].map(
    (id, index) => ({ ...own, id, reason: id, complete: true, at: { t: 10 * index, i: 1 } }) as SnapshotView,
  );
  const lost = (...going: string[]) =>
    lostRanges({ ranges: [{ ...own, range: range(0, 30) }], snapshots, whole_cluster: [] }, going).map(
      (one) => one.range,
    );
  assert.deepEqual(lost("schedule"), []);
  assert.deepEqual(lost("sync", "repair"), [range(0, 10), range(20, 30)]);
  assert.deepEqual(lost("sync", "schedule", "repair"), [range(0, 30)]);
  assert.deepEqual(
    [snapshots, snapshots.slice(0, 1)].map((all) => isLastSound(all, "sync")),
    [false, true],
  );
});

test("the snapshot of a member does not replace that of its cluster", () => {
  const all = ["cluster", "shard"].map((id) => ({ id, complete: true, is_of_member: id === "shard" }) as SnapshotView);
  assert.equal(isLastSound(all, "cluster"), true);
  assert.equal(isLastSound(all, "shard"), false);
});

test("a snapshot outside the window takes its instant with it", () => {
  const own = { replica_set: "shop/rs0", incarnation: 1 };
  const snapshots = [5, 6, 20].map((t) => ({ ...own, id: `at${t}`, at: { t, i: 1 } }) as SnapshotView);
  const timeline = { ranges: [{ ...own, range: range(10, 30) }], snapshots, whole_cluster: [] };
  assert.deepEqual(lostPoints(timeline, ["at5", "at20"]), [snapshots[0]]);
});

test("a target is the source if they have a host in common", () => {
  const targets = ["mongodb://ann:pw@DB2:27017/?w=1", "mongodb://db2:27018/", "archive"];
  assert.deepEqual(
    targets.map((uri) => haveCommonHost(uri, "mongodb://***@db1,db2/")),
    [true, false, false],
  );
});

test("the stored size ends at today's, and a day's growth leaves the initial sync out", () => {
  const at = (time: string) => Date.parse(`2026-07-01T${time}Z`);
  const added = [
    { ms: at("10:00"), bytes: 900, isSync: true },
    { ms: at("21:00"), bytes: 30 },
    { ms: at("23:00"), bytes: 5 },
  ];
  const values = (bars: { value: number }[]) => bars.map(({ value }) => value);
  assert.deepEqual(values(storedSize(added, 1000, at("23:30"))), [965, 995, 1000]);
  assert.deepEqual(values(dailyGrowth(added, "utc")), [35]);
  assert.deepEqual(values(dailyGrowth(added, "local")), [30, 5]);
  assert.equal(dailyGrowth(added, "local")[1]?.from, at("22:00"));
});

test("the times in a message get the chosen zone", () => {
  assert.equal(withZone("since 2026-07-01T10:00:00Z.", "local"), "since 2026-07-01 12:00:00 +02:00.");
  assert.equal(withZone("2026-99-01T10:00:00Z", "local"), "2026-99-01T10:00:00Z");
});

test("urgent alerts lead to their remedy, and an unknown kind leads nowhere", () => {
  assert.equal(remedyOf("damage")?.tab, "maintenance");
  assert.equal(remedyOf("agent_down")?.page, "agents");
  assert.equal(remedyOf("of_a_newer_daemon"), undefined);
  assert.equal(deploymentOf({ kind: "damage", subject: "shop/rs0" }), "shop");
  assert.equal(deploymentOf({ kind: "of_a_newer_daemon", subject: "node 2" }), undefined);
});

test("a password is taken as it is typed, and a pasted login stays", () => {
  const login = { server: "mongodb://db1,db2/?appName=a@b", user: "a:b", password: " p@ss/$&%?ö" };
  const uri = joinLogin(login);
  assert.equal(uri, "mongodb://a%3Ab:%20p%40ss%2F%24%26%25%3F%C3%B6@db1,db2/?appName=a@b");
  assert.deepEqual(splitLogin(uri), login);
  assert.equal(joinLogin({ server: uri, user: "", password: "" }), uri);
  assert.equal(joinLogin({ server: "mongodb+srv://a:1%@db", user: "b", password: "" }), "mongodb+srv://b@db");
  assert.throws(() => joinLogin({ ...login, user: "" }), /Enter the user/);
});

test("advice names the deployment that was read, and keeps other placeholders", () => {
  const advice = (name: string) => `NAME: \`headwater verify data ${name}\`, \`headwater deployment add NAME\``;
  assert.equal(withDeployment(advice("NAME"), "shop"), advice("shop"));
  assert.equal(withDeployment(advice("NAME"), undefined), advice("NAME"));
});
