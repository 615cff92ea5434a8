// The console's main flows in headless Chromium, against three real nodes. The tests run in order.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, afterEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { HEALTHY, launch, SCREENSHOTS, Tab } from "./browser";
import { Cluster, PASSWORD, until } from "./cluster";
import { recordTests } from "./records";
import { schemaTests } from "./schemas";
import { ORDERS, Shop } from "./shop";

const MARKUP = `<img src=x id=injected onerror="document.title='x'">&amp;/..?#%'\``;

const cluster = await Cluster.start();
const shop = new Shop(cluster);
await shop.open();
const browser = await launch();
const tab = await Tab.open(browser, cluster.url);
const { page } = tab;

afterEach(async () => {
  assert.deepEqual([...new Set(tab.problems.splice(0))], []);
  assert.equal(await page.locator("#injected").count(), 0);
});

after(async () => {
  await browser.close();
  await shop.close();
  await cluster.stop();
});

test("a wrong password is refused, and the right one opens the shared link", async () => {
  await tab.go("topics?q=orders&sort=-Records");
  await tab.logIn("admin", "wrong");
  await tab.sees("password or token is wrong");
  await tab.shoot("login");
  await tab.logIn("admin");
  await tab.sees("orders.dead-letter");
  assert.deepEqual(await page.locator("tbody a").allInnerTexts(), ["orders", "orders.dead-letter"]);
});

test("the keyboard reaches a section and its filter", async () => {
  await page.keyboard.type("gg");
  await tab.sees("analytics-daily");
  await tab.shoot("groups");
  await page.keyboard.type("/fulfil");
  await page.getByText("analytics-daily").waitFor({ state: "detached" });
  assert.match(page.url(), /#\/groups\?q=fulfil$/);
});

test("records are paged, searched and exported without a gap", async () => {
  await tab.go("topics/orders/records");
  await tab.sees(`50 records from 50 of ${ORDERS} offsets`);
  assert.match(await page.locator(".record").first().innerText(), new RegExp(`"id":${48_000 + ORDERS - 1},`));
  await page.locator(".record").nth(2).click();
  await tab.sees("trace-id");
  await tab.shoot("records");
  await tab.click("Load older records");
  await tab.sees(`100 records from 100 of ${ORDERS} offsets`);
  assert.equal(new Set(await page.locator(".record").allInnerTexts()).size, 100);

  await page.getByLabel("Search records").fill("trace-id=T7.");
  await page.keyboard.press("Enter");
  await tab.sees(`1 record from ${ORDERS} of ${ORDERS} offsets`);
  await tab.sees(/^Complete$/);
  await page.getByLabel("Search records").fill("refunded");
  await page.keyboard.press("Enter");
  await tab.click("Load older records");
  await tab.sees(`${Math.ceil(ORDERS / 11)} records from ${ORDERS} of`);
  await page.getByText("Which offsets?").click();
  await tab.shoot("search");
  await tab.click("Export");
  const [download] = await Promise.all([page.waitForEvent("download"), tab.click("Download")]);
  const lines = readFileSync(await download.path(), "utf8")
    .trim()
    .split("\n");
  const ids = lines.map((line) => JSON.parse(JSON.parse(line).value).id - 48_000);
  assert.deepEqual(
    ids.sort((a, b) => a - b),
    Array.from({ length: Math.ceil(ORDERS / 11) }, (_, index) => index * 11),
  );

  const { records } = await cluster.api("POST /topics/{topic}/scan", { limit: 3 }, "/topics/orders/scan");
  await tab.go(`topics/orders/records?from=time&time=${records[2]?.timestamp_ms}`);
  await tab.sees("3 records from 3 of 3 offsets");
});

recordTests(cluster, shop, browser, tab);
schemaTests(cluster, shop, tab, MARKUP);

test("a topic is created, written, tailed, configured, and deleted only by its name", async () => {
  await tab.go("topics");
  await tab.click("Create topic");
  await tab.submit({ name: MARKUP });
  await page.locator("dialog [role=alert]").waitFor();
  await tab.shoot("create-topic");
  await tab.submit({ name: "trial", partitions: "1", configs: "retention.ms=1h" });
  await tab.sees("No records here");
  await tab.shoot("empty");
  await tab.click("Live");
  await tab.sees("Waiting for records");
  await tab.click("Produce");
  await tab.fill({ key: "k", value: `{"id":9007199254740993,"pad":"${"x".repeat(5000)}","last":true}` });
  await tab.shoot("produce");
  await tab.submit();
  await page.locator(".record").click();
  await tab.sees(/^9007199254740993$/);
  await tab.sees(/^"last"$/);
  await tab.click("Hex");
  await tab.sees("00000000  7b 22 69 64");

  const producer = await shop.producer("flood");
  await producer.send({
    topic: "trial",
    messages: Array.from({ length: 5000 }, (_, index) => ({ value: `v${index}` })),
  });
  await tab.click("Resume");
  await tab.sees(/^v4999$/);
  // A poll reads one page, or less if its time runs out. Every other offset counts as skipped.
  const coverage = await page
    .getByText(/to keep up/)
    .locator("..")
    .innerText();
  const [scanned = 0, skipped = 0] = coverage.match(/\d[\d,]*/g)?.map((text) => Number(text.replace(",", ""))) ?? [];
  assert.ok(scanned <= 51 && scanned + skipped === 5001, coverage);
  await tab.shoot("tail");

  await tab.go("topics/trial/configuration");
  await tab.sees("this topic");
  assert.match(await page.locator("tbody tr").first().innerText(), /^retention.ms\s.*\s3600000 1 h\s+604800000 7 d/s);
  await tab.click("Edit");
  await tab.submit({ value: "2h" });
  await tab.sees(/^2 h$/);
  await tab.shoot("configuration");
  await tab.click("Delete topic");
  await tab.fill({ confirm: "tria" });
  assert.ok(await page.locator("dialog [type=submit]").isDisabled());
  await tab.submit({ confirm: "trial" });
  await tab.sees("Deleted topic trial");
  await tab.go("topics/trial/records");
  await tab.sees("Topic trial does not exist");
});

test("a lagging group leads to its cause, and its offsets are reset after a preview", async () => {
  await tab.go("groups?sort=-Lag");
  await page.getByRole("link", { name: "analytics-daily" }).click();
  await tab.sees("The group has no members");
  await tab.sees(/^\d+ min$/);
  await tab.shoot("group-lagging");
  await tab.click("Reset offsets");
  await page.getByLabel("Reset to").selectOption("latest");
  await tab.submit();
  await tab.sees("New lag");
  await tab.shoot("reset");
  const lag = async () =>
    (await cluster.api("GET /groups")).items.find((group) => group.name === "analytics-daily")?.lag;
  assert.ok(((await lag()) ?? 0) > 0);
  await tab.submit({ confirm: "analytics-daily" });
  await tab.sees("Reset the offsets");
  assert.equal(await lag(), 0);
});

test("a consumer that is stuck in one partition leads to the record at which it stopped", async () => {
  await cluster.api("POST /topics", { name: "refunds", partitions: 2 });
  const producer = await shop.producer("refunds");
  const send = (partition: number, ...values: string[]) =>
    producer.send({ topic: "refunds", messages: values.map((value) => ({ partition, value })) });
  await send(0, "harmless");
  const consumer = await shop.consume("refunds", "refunds-1", "refunds");
  await until("the first record is committed", async () => {
    const { partitions } = await cluster.api("GET /group", undefined, "/group?name=refunds");
    return partitions[0]?.committed_offset === 1;
  });
  await consumer.stop();
  await consumer.run({ autoCommit: false, eachMessage: async () => undefined });
  await send(0, "poison", "behind");
  // This partition has a finding of its own, which must not hide the other.
  await send(1, "uncommitted");
  await tab.go("groups/refunds");
  await tab.sees(/stuck at offset 1 of refunds-0/);
  await tab.shoot("group-stuck");
  await page.getByRole("link", { name: "the next record" }).click();
  await tab.sees("poison");
  assert.match(await page.locator(".record").first().innerText(), /poison/);
});

test("a share group's page shows its dead-letter topic, its redeliveries and its settings", async () => {
  const settings = ["share.auto.offset.reset=earliest", "errors.deadletterqueue.topic.name=orders.dead-letter"];
  await cluster.command("config", "set", "--group", "packers", ...settings);
  await cluster.command("consume", "orders", "--share-group", "packers", "--commit", "--count", "3");
  await tab.go("groups/packers");
  await tab.sees(/cannot write its dead letters: the topic orders.dead-letter does not begin with dlq/);
  await tab.sees("of 3 deliveries");
  await page.getByRole("link", { name: "in orders.dead-letter" }).waitFor();
  await tab.sees("share.delivery.count.limit");
  await tab.sees("No such jobs");
  await page.getByLabel("State").selectOption("any");
  await page.getByLabel("Filter").fill("$offset = 0");
  await page.getByRole("button", { name: "Search" }).click();
  await tab.sees("accepted, discarded, or before the group's start");
  await tab.shoot("group-share");
  await cluster.command("config", "unset", "--group", "packers", "errors.deadletterqueue.topic.name");
  await cluster.command("group", "delete", "packers");
});

test("a direction override in a name is shown as an escape", async () => {
  const name = "left\u202eright";
  await cluster.command("consume", "orders", "--group", name, "--commit", "--from-beginning", "--count", "1");
  for (const path of ["groups", `groups/${encodeURIComponent(name)}`]) {
    await tab.go(path);
    await tab.sees("left\\u{202e}right");
    assert.doesNotMatch(await page.locator("body").innerText(), /\u202e/);
  }
  await cluster.command("group", "delete", name);
});

test("a group that an open transaction holds back leads to that transaction", async () => {
  await shop.consume("ledger", "ledger-1", "payments");
  const transaction = await (await shop.producer("billing", "admin", `billing-${MARKUP}`)).transaction();
  await transaction.send({ topic: "payments", messages: [{ partition: 0, value: "pending" }] });
  await tab.go("groups/ledger");
  await page.getByRole("link", { name: "Which transaction?" }).click();
  await tab.sees(`billing-${MARKUP}`);
  await tab.sees("holds the partition");
  await tab.shoot("why-transactions");
  await transaction.abort();
  await tab.sees("No open transactions");
  await tab.go("topics/payments/records?q=pending");
  await tab.sees("1 record from");
  await page.getByLabel("Committed only").check();
  await tab.sees("No match in the scanned offsets");
});

test("a new user gets a generated password and a preset, and the settings to connect", async () => {
  await tab.go("security/users");
  await tab.click("Create user");
  await tab.click("Generate a password");
  assert.match(await page.locator("dialog [name=password]").inputValue(), /^[0-9a-f]{32}$/);
  await tab.shoot("create-user");
  await tab.submit({ name: "parcels" });
  await tab.go("security/acls");
  await tab.click("Add ACL");
  await page.locator("dialog [name=preset]").selectOption("producer-and-consumer");
  await tab.fill({ principal: "parcels", topic: "shipments", group: "parcels" });
  await tab.shoot("add-acl-preset");
  await tab.submit();
  await tab.sees("Added 5 ACLs");
  const { items } = await cluster.api("GET /acls");
  const granted = items.filter((acl: { principal: string }) => acl.principal === "User:parcels");
  assert.deepEqual(granted.map((acl: Record<string, string>) => `${acl.operation} ${acl.resource}`).sort(), [
    "CREATE shipments",
    "DESCRIBE shipments",
    "READ parcels",
    "READ shipments",
    "WRITE shipments",
  ]);
  await tab.go("connect/librdkafka");
  await tab.sees(/security.protocol=SASL_PLAINTEXT\s+sasl.mechanism=SCRAM-SHA-512/);
  await tab.shoot("connect");
  await tab.go("security/check");
  await tab.sees("Entry points");
  await tab.sees(/SCRAM-SHA-512/);
  await tab.shoot("security-check");
});

test("a finding is listed with its alert, and is muted and unmuted", async () => {
  await cluster.api("POST /topics", { name: "photos", configs: { "max.message.bytes": "100" } });
  const producer = await shop.producer("uploader");
  await assert.rejects(producer.send({ topic: "photos", messages: [{ value: "x".repeat(500) }] }));
  await tab.go("alerts");
  await tab.sees(/Topic photos refused records that are too large/);
  await tab.sees("Alerts are off");
  await page.locator(".cause", { hasText: "photos" }).getByRole("button", { name: "Mute" }).click();
  await tab.submit({ subject: "phot*" });
  await tab.sees(/^muted$/);
  await tab.shoot("alerts");
  await tab.click("Unmute");
  await tab.submit();
  await tab.sees(/^not sent$/);
  await page.getByRole("link", { name: "Read about records_too_large" }).click();
  await page.locator("li.linked", { hasText: /^records_too_large/ }).waitFor();
  await cluster.api("DELETE /topics/{topic}", undefined, "/topics/photos");
});

test("markup in names and values stays text on every page", async () => {
  await tab.go("security/users");
  await tab.click("Create user");
  await tab.submit({ name: MARKUP, password: PASSWORD });
  await tab.sees(`Created user ${MARKUP}`);
  await tab.shoot("users");
  await tab.go("security/acls");
  await tab.click("Add ACL");
  await page.locator("dialog [name=preset]").selectOption("custom");
  await page.getByLabel("Read", { exact: true }).check();
  await page.locator("dialog [name=type]").selectOption("GROUP");
  await tab.fill({ principal: `User:${MARKUP}`, resource: MARKUP });
  await tab.shoot("add-acl");
  await tab.submit();
  await tab.sees(`User:${MARKUP}`);
  await tab.shoot("acls");
  await tab.go("security/quotas");
  await tab.click("Add quota");
  await tab.submit({ "client-id": MARKUP, producer_byte_rate: "1MiB" });
  await tab.sees(`client-id ${MARKUP}`);
  await tab.shoot("quotas");

  const producer = await shop.producer(MARKUP);
  await producer.send({
    topic: "orders.dead-letter",
    messages: [{ key: MARKUP, value: JSON.stringify({ [MARKUP]: MARKUP }), headers: { [MARKUP]: MARKUP } }],
  });
  await shop.consume(MARKUP, MARKUP, "orders.dead-letter");
  await tab.go(`topics/orders.dead-letter/records?from=offset&partition=0&offset=0&q=${encodeURIComponent("<img")}`);
  await page.locator("dd").getByText(MARKUP).waitFor();
  for (const fragment of ["topics/orders.dead-letter/consumers", "why/clients", "why/rebalances", "groups"]) {
    await tab.go(fragment);
    await page.locator("td").getByText(MARKUP).first().waitFor();
    assert.equal(await page.locator("#injected").count(), 0, fragment);
    await tab.shoot(fragment.replace("why/", "why-").replace(/.*\//, "").replace("groups", "groups-markup"));
  }
  await page.getByRole("link", { name: MARKUP }).click();
  await tab.sees("rebalance started");
  assert.equal(await page.locator("h1").innerText(), MARKUP);
});

test("a restricted user sees only its own topics, and an admin sees why it was denied", async () => {
  const analyst = await Tab.open(browser, cluster.url);
  await analyst.logIn("analyst");
  await analyst.sees("1 topic, 6 partitions");
  await analyst.go("topics/orders/records");
  await analyst.sees("50 records from");
  assert.ok(await analyst.page.getByRole("button", { name: "Produce" }).isDisabled());
  await analyst.go(`groups/${encodeURIComponent(MARKUP)}`);
  await analyst.sees("Not allowed");
  await analyst.go("topics/payments/records");
  await analyst.sees("Not allowed");
  await analyst.shoot("denied");
  await tab.go("why/denials");
  await tab.sees(/Describe on topic payments/);
  await tab.sees(MARKUP);
  await tab.shoot("why-denials");

  await tab.go("security/users?q=analyst");
  await tab.click("Delete");
  await tab.submit({ confirm: "analyst" });
  await tab.sees("Deleted user analyst");
  await analyst.go("groups");
  await analyst.sees("Log in with your Kafka credentials");
  assert.deepEqual(analyst.problems, []);
  await analyst.page.close();
});

test("a very large record is shown in parts, and a phone's width needs no scrolling", async () => {
  const value = JSON.stringify(Array.from({ length: 60_000 }, (_, index) => ({ n: index })));
  await (await shop.producer("large")).send({ topic: "customers", messages: [{ key: Buffer.from([0xff, 0]), value }] });
  await tab.go("topics/customers/records");
  await page.locator(".record", { hasText: "ff 00" }).click();
  await tab.sees("Showing 32 KiB. Show more");
  await page.setViewportSize({ width: 420, height: 820 });
  await tab.shoot("narrow");
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await page.setViewportSize({ width: 1360, height: 820 });
});

test("the manual is searched, and a setting leads to its place in it", async () => {
  await tab.go("manual");
  await tab.shoot("manual");
  await page.getByRole("link", { name: "Set up a production cluster" }).click();
  await tab.sees("1. Generate the cluster");
  await tab.shoot("manual-page");
  await page.getByLabel("Search the manual").fill("renew certificates");
  const result = page.locator(".result h2").getByRole("link", { name: "Renew the certificates" }).first();
  await result.waitFor();
  await tab.shoot("manual-search");
  await result.click();
  await page.locator("h2.linked", { hasText: "Renew the certificates" }).waitFor();
  await tab.go("topics/customers/configuration");
  await page.getByRole("link", { name: "min.insync.replicas", exact: true }).click();
  await page.locator("li.linked", { hasText: /^min.insync.replicas: .*inherits/ }).waitFor();
  await tab.shoot("manual-setting");
});

test("the overview shows health and live traffic", async () => {
  const stop = new AbortController();
  const trading = shop.trade(stop.signal);
  try {
    await tab.go("overview");
    await tab.sees(HEALTHY);
    await tab.sees("3 voters, tolerates 1 failure");
    await tab.sees(/^[\d.]+ KiB\/s$/);
    await tab.sees(/^[\d.]+ m?s$/);
    for (const [fragment = "", name = ""] of [
      ["overview", "overview"],
      ["groups/fulfilment", "group"],
    ]) {
      await tab.go(fragment);
      // The charts need time to fill.
      if (SCREENSHOTS) await sleep(30_000);
      await tab.shoot(name);
    }
    await tab.go("topics");
    await tab.shoot("topics");
  } finally {
    stop.abort();
    await trading;
  }
});

test("with a node down, the console says so and still shows everything else", async () => {
  await cluster.api("POST /topics", { name: "single", partitions: 3, replication_factor: 1 });
  for (const partition of [0, 1, 2])
    await cluster.api("POST /topics/{topic}/records", { partition, value: { text: "v" } }, "/topics/single/records");
  await cluster.kill(3);
  await tab.go("overview");
  await tab.sees(/Node 3 is fenced/);
  await tab.sees("1 partition is offline");
  await tab.shoot("overview-down");
  await page.getByRole("link", { name: "Why are replicas out of sync?" }).click();
  await tab.sees("Node 3 is fenced: it has stopped");
  await tab.shoot("why-replicas");
  await tab.go("topics/single/records");
  await tab.sees(/Records of partition \d are missing/);
  await tab.sees(/^Incomplete$/);
  assert.equal(await page.locator(".record").count(), 2);
  await tab.go("topics/orders/partitions");
  await tab.sees("Why is it out of sync?");
  await tab.shoot("partitions");
  await tab.go("groups");
  await tab.sees("analytics-daily");

  cluster.spawn(3);
  await until("the cluster is healthy", async () => (await cluster.api("GET /cluster")).healthy);
  await tab.go("overview");
  await tab.sees(HEALTHY);
});

test("a move is shown with its progress", async () => {
  await cluster.command("config", "set", "--cluster", "chronik.moves.bytes.per.second=1024");
  const producer = await shop.producer("bulk");
  for (let batch = 0; batch < 8; batch++)
    await producer.send({ topic: "single", messages: [{ partition: 0, value: "x".repeat(500_000) }] });
  await cluster.command("topic", "alter", "single", "--replication-factor", "2");
  await page.locator("summary", { hasText: "running" }).click();
  const move = page
    .getByRole("row")
    .filter({ hasText: "single-0" })
    .filter({ hasText: /of 3.8 MiB/ });
  await move.scrollIntoViewIfNeeded();
  await tab.shoot("moves");
});

test("a logout that fails says so, and the next one ends the session", async () => {
  await tab.page.route("**/api/v1/session", (route) =>
    route.request().method() === "DELETE" ? route.fulfill({ status: 503, body: "" }) : route.continue(),
  );
  await tab.click("Log out");
  await tab.sees("You are still logged in");
  await tab.page.unroute("**/api/v1/session");
  await tab.click("Log out");
  await tab.sees("Log in with your Kafka credentials");
});
