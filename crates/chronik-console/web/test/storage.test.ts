// The backup, tiering, tables, imports, settings and deletions in the console, against three real nodes. The tests run in order.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { Kafka, logLevel, Partitioners } from "kafkajs";
import { HEALTHY, launch, Tab } from "./browser";
import { Cluster, until } from "./cluster";
import { ORDERS, Shop } from "./shop";

const HOUR = 3_600_000;

const cluster = await Cluster.start({ hasBackup: true });
const shop = new Shop(cluster);
await shop.open();
const producer = await shop.producer("storage");
const browser = await launch();
const tab = await Tab.open(browser, cluster.url);
const { page } = tab;
await tab.logIn("admin");
await tab.sees(HEALTHY);

afterEach(() => assert.deepEqual([...new Set(tab.problems.splice(0))], []));

after(async () => {
  await browser.close();
  await shop.close();
  await cluster.stop();
});

const row = (text: string | RegExp) => page.getByRole("row").filter({ hasText: text }).first();
const dialog = () => page.locator("dialog").innerText();
const listed = async (name: string) => (await cluster.api("GET /topics")).items.find((topic) => topic.name === name);

/** A topic with one partition whose records are an hour apart, the newest half an hour old. */
async function hourly(name: string, count: number, configs: Record<string, string> = {}): Promise<void> {
  await cluster.api("POST /topics", { name, partitions: 1, configs });
  const first = Date.now() - (count - 0.5) * HOUR;
  const messages = Array.from({ length: count }, (_, index) => ({
    key: "k",
    value: `v${index}`,
    timestamp: String(first + index * HOUR),
  }));
  await producer.send({ topic: name, messages });
}

test("a deleted topic comes back with the command that the Backup page shows", async () => {
  await hourly("invoices", 20);
  await cluster.api("POST /topics", { name: "scratch", configs: { "chronik.remote.backup": "false" } });
  await tab.go("topics/invoices/configuration");
  await tab.click("Delete topic");
  await tab.sees("This deletes 20 records");
  await tab.submit({ confirm: "invoices" });
  await tab.sees("Deleted topic invoices");
  await page.keyboard.type("gb");
  await tab.sees(/no records; group commits of the last .*\. So would 1 topic that the backup does not cover/);
  await tab.sees("the same on all nodes");
  assert.match(await row("scratch").innerText(), /chronik.remote.backup=false/);
  assert.match(await row("Node 3").innerText(), /working.*(ago|just now)/s);
  await row("invoices").getByRole("button", { name: "Copy", exact: true }).click();
  await tab.shoot("backup");
  await cluster.command(...(await tab.clipboard()).split(" ").slice(1));
  assert.equal((await listed("invoices"))?.records, 20);
  // The name is taken now, so the command restores beside it.
  await tab.sees("--as invoices-restored");
  await row("invoices").getByRole("button", { name: "Copy", exact: true }).click();
  await cluster.command(...(await tab.clipboard()).split(" ").slice(1));
  assert.equal((await listed("invoices-restored"))?.records, 20);
});

test("a time has its zone, and a command understands its copy", async () => {
  await tab.go("topics/invoices/records");
  await page.locator(".record").nth(4).click();
  assert.match(await page.locator(".record").first().innerText(), /\d\d:\d\d:\d\d\+05:30/);
  await page.locator(".detail .time").click();
  await tab.sees(/^Copied \d{4}-/);
  await tab.shoot("records-time");
  const plan = await cluster.command(
    "topic",
    "trim",
    "invoices",
    "--before",
    await tab.clipboard(),
    "--dry-run",
    "--json",
  );
  assert.equal(JSON.parse(plan).partitions[0].start_offset, 15);
});

test("records are deleted before a time or an offset, after a count and the topic's name", async () => {
  await tab.go("topics/invoices/configuration");
  await tab.click("Delete records");
  await tab.submit({ value: new Date(Date.now() - 17 * HOUR + 5.5 * HOUR).toISOString().slice(0, 16) });
  await tab.sees("This deletes 3 records");
  await page.locator("dialog select").selectOption("offset");
  await tab.submit({ value: "21" });
  await tab.sees("beyond the end of partition 0, which is 20");
  await tab.submit({ value: "5" });
  await tab.sees("This deletes 5 records");
  assert.ok(await page.locator("dialog [type=submit]").isDisabled());
  await tab.shoot("trim");
  await tab.submit({ confirm: "invoices" });
  await tab.sees("Deleted 5 records");
  await tab.go("topics/invoices/records");
  await tab.sees("15 records from 15 of 15 offsets");
  await tab.go("topics/customers/configuration");
  await tab.click("Delete records");
  await page.locator("dialog select").selectOption("end");
  await tab.submit();
  await tab.sees("Only compaction removes records");
  await tab.click("Cancel");
});

test("the Undo page brings back a deleted topic, also if its name is in use again", async () => {
  await hourly("refunds", 4);
  await tab.go("topics/refunds/configuration");
  await tab.click("Delete topic");
  await tab.sees("This can be undone for 24 h");
  await tab.submit({ confirm: "refunds" });
  await tab.sees("Deleted topic refunds");
  await hourly("refunds", 2);
  await page.keyboard.type("gu");
  assert.match(await row("Topic refunds").innerText(), /topic deleted.*User:admin/s);
  await tab.shoot("undo");
  await row("Topic refunds").getByRole("button", { name: "Undo" }).click();
  await tab.sees("A newer topic has this name");
  await tab.submit();
  await tab.sees("begin: 4 in partition 0");
  await row("Topic refunds").waitFor({ state: "detached" });
  assert.equal((await listed("refunds"))?.records, 6);
});

test("a retention needs a unit, and min.insync.replicas needs as many nodes", async () => {
  await tab.go("topics");
  await tab.click("Create topic");
  await tab.submit({ name: "slip", "retention.ms": "3" });
  await tab.sees("needs a unit");
  await tab.submit({ "retention.ms": "3d", configs: "retention.ms=5" });
  await tab.sees("is set twice");
  await tab.click("Cancel");
  await tab.go("settings/cluster?q=min.insync.replicas");
  await row(/^min.insync.replicas/)
    .getByRole("button", { name: "Edit" })
    .click();
  await tab.submit({ value: "5" });
  await tab.sees("more than the 3 nodes");
  await tab.click("Cancel");
});

test("a shorter retention says what it deletes, and a longer one asks nothing", async () => {
  await tab.go("topics/invoices/configuration?q=retention.ms");
  const edit = () =>
    row(/^retention.ms/)
      .getByRole("button", { name: "Edit" })
      .click();
  await edit();
  await tab.submit({ value: "10h" });
  await tab.sees("up to 5 of the 15 records in invoices");
  await tab.fill({ confirm: "invoices" });
  await tab.shoot("retention");
  // Another value needs its own preview and confirmation.
  await tab.submit({ value: "2h" });
  await tab.sees("up to 13 of the 15 records in invoices");
  assert.ok(await page.locator("dialog [type=submit]").isDisabled());
  await tab.submit({ value: "30d" });
  await tab.sees("Changed retention.ms");
  await tab.go("topics/invoices/configuration");
  await tab.sees("this topic");
  await tab.shoot("configuration-described");
});

test("a tiered topic shows both sizes, and turning tiering off counts the evicted records", async () => {
  const tiering = { "remote.storage.enable": "true", "remote.log.delete.on.disable": "true" };
  await hourly("clicks", 50, { ...tiering, "local.retention.ms": "1000" });
  await until("all records are evicted", async () => (await listed("clicks"))?.bytes === 0);
  await tab.go("topics");
  await row(/clicks.*0 B local.*[\d.]+ (Ki)?B remote/s).waitFor();
  await tab.go("topics/clicks/configuration");
  await row(/^remote.storage.enable/)
    .getByRole("button", { name: "Reset" })
    .click();
  await tab.submit();
  await tab.sees("deletes 50 of the 50 records in clicks");
  assert.equal((await listed("clicks"))?.records, 50);
  await tab.shoot("untier");
  await tab.click("Cancel");
});

test("the topic list shows each topic's rates", async () => {
  const stop = new AbortController();
  const trading = shop.trade(stop.signal);
  try {
    await tab.go("topics");
    await row(/^orders\s.*[1-9][\d.]*\/s\s*[\d.]+ KiB\/s/s).waitFor();
    assert.match(await row("clicks").innerText(), /\s0\/s\s+0 B\/s\s+0 B\/s/);
    await tab.shoot("topics-rates");
    await tab.go("topics/orders/partitions");
    await tab.sees(/in [1-9][\d.]* records\/s/);
  } finally {
    stop.abort();
    await trading;
  }
  assert.ok(((await listed("orders"))?.records ?? 0) > ORDERS);
});

test("an importing topic shows its source, its newest record and its last batch", async () => {
  const source = await cluster.startSource();
  const kafka = new Kafka({ brokers: [source], logLevel: logLevel.NOTHING, retry: { retries: 10 } });
  const writer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await writer.connect();
  await writer.send({ topic: "legacy", messages: [{ value: "v", timestamp: String(Date.now() - 3 * HOUR) }] });
  await writer.disconnect();
  await cluster.command("migrate", "copy", "legacy", "--from", source, "--once");
  await tab.go("topics/legacy/records");
  await tab.sees("Another cluster");
  assert.match(
    await page.locator(".stats").innerText(),
    /cluster \S{22}\s.*3 h ago.*Last batch arrived\s+(just now|[\d.]+ s ago)/s,
  );
  await tab.shoot("import");
  await page.getByRole("link", { name: "Configuration" }).click();
  assert.ok(await page.getByRole("button", { name: "Delete records" }).isDisabled());
});

test("a table shows its rows, and what it lacks after a trim", async () => {
  await hourly("visits", 5, { "chronik.table": "append" });
  await cluster.command("table", "status", "--wait", "30s");
  await cluster.command("topic", "alter", "visits", "--config", "chronik.table=off");
  await tab.go("topics/visits/table");
  await tab.sees("This topic is no table");
  await producer.send({ topic: "visits", messages: [{ value: "lost" }, { value: "kept" }] });
  await cluster.command("topic", "trim", "visits", "--offset", "6");
  await tab.go("topics/visits/configuration?q=chronik.table");
  const edit = (name: RegExp) => row(name).getByRole("button", { name: "Edit" }).click();
  await edit(/^chronik.table\s*With/);
  await tab.submit({ value: "append" });
  await tab.sees("Changed chronik.table");
  await cluster.command("table", "status", "--wait", "30s");
  await edit(/^chronik.table.retention.ms/);
  await tab.submit({ value: "7" });
  await tab.sees(/up to 6 of its 6 rows.*older than 7 ms/);
  await tab.click("Cancel");
  await tab.go("topics/visits/table");
  await tab.sees(/SELECT \* FROM iceberg_scan\('file:.*visits'\)/);
  await row(/^kafka_tombstone\s*boolean/).waitFor();
  await row(/^kept\s*null\s*0\s*6$/).waitFor();
  await tab.sees("lacks offsets 5 to 5 of partition 0");
  await tab.sees(/^current$/);
  assert.match(await page.locator(".stats").innerText(), /written by node \d.*Rows\s+6\s.*Bad rows\s+0/s);
  await tab.shoot("table");
});

test("a cluster-wide setting names the topics that would lose records, and a shorter window asks", async () => {
  await tab.go("settings/cluster?q=log.retention.ms");
  await row(/^log.retention.ms/)
    .getByRole("button", { name: "Edit" })
    .click();
  await tab.submit({ value: "10h" });
  await tab.sees("up to 40 of the 50 records in clicks");
  assert.doesNotMatch(await dialog(), /in invoices:/, "it has its own retention");
  await tab.shoot("settings-retention");
  await tab.click("Cancel");

  await tab.go("backup");
  await page.getByRole("link", { name: "Change" }).click();
  await row(/^chronik.remote.restore.window.ms/)
    .getByRole("button", { name: "Edit" })
    .click();
  await tab.submit({ value: "1" });
  await tab.sees(/shrinks from 120 h to 2 s.*These deleted topics are lost: invoices/);
  await tab.submit({ value: "7d" });
  await tab.sees("Changed chronik.remote.restore.window.ms");
  await tab.go("settings/cluster");
  await tab.shoot("settings");

  await tab.go("settings/node-2?q=log.cleaner.backoff.ms");
  await tab.click("Edit");
  await tab.submit({ value: "20s" });
  await tab.sees("this node");
  assert.match(await cluster.command("config", "describe", "--broker", "2"), /log.cleaner.backoff.ms\s+20000/);
  await tab.go("settings/node-2");
  await tab.sees("read at start");
  await tab.shoot("settings-node");
  // Only now, because a topic that was deleted over 2 s earlier would be among the lost ones above.
  await cluster.command("topic", "delete", "visits");
});

test("without a controller the Backup page still loads, and does not say that all is uploaded", async () => {
  await page.goto("about:blank");
  // A KafkaJS consumer that loses its brokers restarts without end, which keeps this process running.
  await shop.close();
  await Promise.all([cluster.kill(2), cluster.kill(3)]);
  // The session has ended with its other holders.
  await tab.go("backup");
  await tab.logIn("admin");
  await tab.sees(/Node 2 does not respond, so its backup is unknown/);
  await tab.sees(/up to all records of \d+ partitions/);
  await tab.sees(/^Unknown$/);
  await tab.shoot("backup-down");
});
