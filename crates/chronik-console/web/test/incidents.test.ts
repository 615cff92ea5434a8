// The console during incidents, against three real nodes with hundreds of partitions. The tests run in order.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { HEALTHY, launch, Tab } from "./browser";
import { Cluster, PASSWORD, until } from "./cluster";
import { Shop } from "./shop";

const LONG = `emea.payments.${"settlement-and-reconciliation.".repeat(2)}card-transactions.enriched.v12`;
const [DESKTOP, PHONE] = [
  { width: 1360, height: 820 },
  { width: 390, height: 844 },
];
const PAGES = [
  "overview",
  "topics",
  `topics/${LONG}/records`,
  `topics/${LONG}/partitions`,
  `topics/${LONG}/consumers`,
  `topics/${LONG}/configuration`,
  "groups",
  "groups/settlement",
  "why/replicas",
  "why/rebalances",
  "why/events",
  "why/usage",
  "why/transactions",
  "why/denials",
  "why/clients",
  "backup",
  "settings",
  "security/users",
  "security/acls",
  "security/quotas",
];

const cluster = await Cluster.start();
const shop = new Shop(cluster);
await populate();
const browser = await launch();
const tab = await Tab.open(browser, cluster.url);
const { page } = tab;
await tab.logIn("admin");

afterEach(() => assert.deepEqual([...new Set(tab.problems.splice(0))], []));

after(async () => {
  await browser.close();
  await shop.close();
  await cluster.stop();
});

/** No topic has three replicas, so that a node can be drained. */
async function populate(): Promise<void> {
  assert.equal(LONG.length, 104);
  await cluster.api("POST /topics", { name: LONG, partitions: 12, replication_factor: 1 });
  for (const name of ["orders", "payments", "shipments", "web.page-views"])
    await cluster.api("POST /topics", { name, partitions: 60, replication_factor: 2 });
  await cluster.api("PUT /users", { password: PASSWORD }, "/users?name=oncall");
  const describe = ["CLUSTER", "TOPIC", "GROUP"].map((resource_type) => ({
    principal: "User:oncall",
    host: "*",
    permission: "ALLOW" as const,
    operation: "DESCRIBE",
    resource_type,
    pattern_type: "LITERAL" as const,
    resource: resource_type === "CLUSTER" ? "kafka-cluster" : "*",
  }));
  const onTopics = describe.filter((acl) => acl.resource_type === "TOPIC");
  const configs = onTopics.map((acl) => ({ ...acl, operation: "DESCRIBE_CONFIGS" }));
  await cluster.api("POST /acls", { items: [...describe, ...configs] });
  await cluster.api("PUT /quotas", { entity: { user: "oncall" }, limits: { consumer_byte_rate: 1 << 20 } });
  const producer = await shop.producer("checkout");
  const value = "x".repeat(20_000);
  for (const topic of [LONG, "orders", "payments"])
    for (let round = 0; round < 5; round++)
      await producer.send({ topic, messages: Array.from({ length: 36 }, () => ({ value })) });
  const items = Array.from({ length: 12 }, (_, partition) => ({ topic: LONG, partition, offset: 5 }));
  await until(
    "offsets can be committed",
    async () => !!(await cluster.api("PUT /group/offsets", { items }, "/group/offsets?name=settlement")),
  );
}

/** Asserts that an element can be read without scrolling. */
async function assertOnFirstScreen(element: Locator): Promise<void> {
  const [box, screen] = [await element.boundingBox(), element.page().viewportSize()];
  const isInside = box && screen && box.x + box.width <= screen.width && box.y + box.height <= screen.height;
  assert.ok(isInside, `${await element.innerText()} is at ${JSON.stringify(box)}`);
}

/** The texts of what needs horizontal scrolling. */
function overflowing(shown: Page): Promise<string[]> {
  return shown.evaluate(() =>
    [document.documentElement, ...document.querySelectorAll<HTMLElement>(".card, dialog")]
      .filter((element) => element.scrollWidth > element.clientWidth + 1)
      .map((element) => element.textContent.slice(0, 80)),
  );
}

async function show(on: Tab, fragment: string): Promise<void> {
  await on.page.goto("about:blank");
  await on.go(fragment);
  await on.page.locator("main .card:not(.loading)").first().waitFor();
  await on.page.locator(".loading").waitFor({ state: "detached" });
}

const nodeAction = (node: number, name: string): Promise<void> =>
  page
    .locator("tr", { hasText: `Node ${node}` })
    .getByRole("button", { name, exact: true })
    .click();
const nodeState = async (node: number) => (await cluster.api("GET /cluster")).nodes[node - 1];

test("the overview, the list of topics and the command line count topics alike", async () => {
  await tab.sees("252 partitions, and 1 internal topic");
  assert.equal(await page.locator(".stat", { hasText: "Topics" }).locator("strong").innerText(), "5");
  await tab.go("topics");
  await tab.sees("5 topics, 252 partitions, and 1 internal topic");
  assert.match(await cluster.command("cluster", "status"), /\ntopics: 5, partitions: 252\n/);
});

test("a user without the right sees every action disabled, with the reason", async () => {
  const oncall = await Tab.open(browser, cluster.url);
  await oncall.logIn("oncall");
  await oncall.sees(HEALTHY);
  for (const [fragment = "", reason = ""] of [
    ["overview", "Alter permission on the cluster"],
    ["topics", "Create permission on any topic"],
    ["topics/orders/partitions", "Alter permission on this topic"],
    ["topics/orders/consumers", "Write permission on this topic"],
    ["topics/orders/configuration", "AlterConfigs permission on this topic"],
    ["groups/settlement", "Read permission on this group"],
    ["security/users", "Alter permission on the cluster"],
    ["security/acls", "Alter permission on the cluster"],
    ["security/quotas", "AlterConfigs permission on the cluster"],
  ]) {
    await show(oncall, fragment);
    await oncall.sees(`User:oncall lacks the ${reason}.`);
    const enabled = await oncall.page.locator("main button:enabled:not(th *, .more *, .empty *)").allInnerTexts();
    assert.deepEqual(enabled, [], fragment);
    await oncall.shoot(`restricted-${fragment.replaceAll("/", "-")}`);
  }
  assert.deepEqual(oncall.problems, []);
  await oncall.page.close();
});

test("a group that rebalances again and again is listed first, with a warning", async () => {
  for (let restart = 0; restart < 3; restart++) await (await shop.consume("tracking", "t", "shipments")).disconnect();
  await tab.go("groups");
  await tab.sees("rebalance loop");
  assert.match(await page.locator("tbody tr").first().innerText(), /^tracking/);
  await page.getByRole("link", { name: "tracking" }).click();
  await tab.sees(/Group tracking keeps rebalancing: members joined and left 3 times/);
  await tab.shoot("group-rebalancing");
  await tab.go("why/events?q=tracking");
  await tab.sees("a group started to rebalance");
  await tab.shoot("events");
  await tab.go("topics/shipments/clients");
  await tab.sees(/left .*(ago|now)/);
  await tab.shoot("topic-clients");
});

test("a page that was just opened has the history of its charts", async () => {
  await until("the coordinator has two samples", async () => {
    return (await cluster.api("GET /group/history", undefined, "/group/history?name=settlement")).items.length >= 2;
  });
  const { items } = await cluster.api("GET /traffic/history");
  assert.ok(items.reduce((bytes, item) => bytes + item.produced_bytes, 0) > 10_000_000);
  for (const fragment of ["overview", "groups/settlement"]) {
    await show(tab, fragment);
    // The page's own samples cannot cover this span before the timeout.
    await page
      .getByText(/^last ([3-5]\d s|\d+ min) · UTC\+05:30$/)
      .first()
      .waitFor({ timeout: 20_000 });
    await tab.shoot(`history-${fragment.replace("/", "-")}`);
  }
});

test("maintenance and a rebalance start only after their dry runs", async () => {
  await tab.go("overview");
  await nodeAction(3, "Maintenance");
  await tab.sees(/Dry run: \d+ leaderships to move/);
  await tab.sees("stays the leader of 4 partitions");
  await tab.shoot("maintenance");
  assert.equal((await nodeState(3))?.maintenance, false);
  await tab.submit();
  await until("node 3 leads only what has no other replica", async () => (await nodeState(3))?.leaders === 4);
  await nodeAction(3, "End maintenance");
  await tab.submit();
  await tab.sees("no longer in maintenance");
  await tab.click("Rebalance");
  await tab.sees("Dry run:");
  await tab.submit();
  await tab.sees("Started the rebalance");
  await until("no move is left", async () => (await cluster.api("GET /cluster")).moves?.count === 0);
});

test("a drain shows its plan, and a second operation shows why it is not possible", async () => {
  await cluster.command("config", "set", "--cluster", "chronik.moves.bytes.per.second=1024");
  await tab.go("overview");
  await nodeAction(2, "Drain");
  await tab.sees(/Dry run: \d{3} moves, [\d.]+ MiB to copy/);
  await tab.shoot("drain");
  assert.deepEqual(await overflowing(page), []);
  assert.equal((await nodeState(2))?.drain, null);
  await tab.submit();
  await tab.sees(/moves of a drain/);
  await tab.click("Rebalance");
  await tab.sees(/Not possible.*node 2 is draining/);
  assert.ok(await page.locator("dialog [type=submit]").isDisabled());
  await tab.click("Close");
  // The replicas that the moves add are not missing.
  await tab.go("topics");
  await tab.sees("in sync");
  assert.equal(await page.getByText("under-replicated").count(), 0);
});

test("with a node down during the drain, the first screen names the cause of the offline partitions", async () => {
  await cluster.kill(3);
  await until("node 3 is fenced", async () => (await nodeState(3))?.state === "fenced");
  for (const screen of [DESKTOP, PHONE]) {
    await page.setViewportSize(screen);
    await show(tab, "overview");
    const worst = page.locator(".cause").first();
    assert.match(await worst.innerText(), /^offline\s+4 partitions: node 3 is fenced.*no other node has a replica/);
    assert.match(await worst.innerText(), /Start node 3/);
    await assertOnFirstScreen(worst);
    await tab.sees(/stalled/);
    const height = await page.evaluate(() => document.documentElement.scrollHeight);
    assert.ok(height < (screen === PHONE ? 4 : 2) * screen.height, `the page is ${height} px tall`);
    await worst.click();
    const reason = page.locator("td", { hasText: "node 3 is fenced" }).first();
    await assertOnFirstScreen(reason);
    assert.deepEqual(await overflowing(page), []);
    await tab.shoot(`incident-open-${screen.width}`);
  }
});

test("no page of the incident needs horizontal scrolling, and a phone shows a group's lag", async () => {
  for (const screen of [PHONE, DESKTOP]) {
    await page.setViewportSize(screen);
    for (const fragment of PAGES) {
      await show(tab, fragment);
      await tab.shoot(`incident-${fragment.replace(LONG, "long").replaceAll("/", "-")}-${screen.width}`);
      assert.deepEqual(await overflowing(page), [], `${fragment} at ${screen.width} px`);
      if (fragment.startsWith("groups")) await assertOnFirstScreen(page.locator("[data-label=Lag], .stat").first());
    }
  }
});

test("a group with offline partitions shows the part of its lag that is known", async () => {
  await show(tab, "groups");
  assert.match(await page.locator("tr", { hasText: "settlement" }).locator("[data-label=Lag]").innerText(), /^≥ \d/);
  await page.getByRole("link", { name: "settlement" }).click();
  await tab.sees("The current figures leave out 4 unavailable partitions.");
});

test("the moves are cancelled after a dry run, and the cluster recovers", async () => {
  await tab.go("overview");
  await tab.click("Cancel moves");
  await tab.sees(/Dry run: \d+ moves to cancel/);
  assert.notEqual((await cluster.api("GET /cluster")).moves?.count, 0);
  await tab.submit();
  await tab.sees("Cancelled the moves");
  assert.equal((await nodeState(2))?.drain, null);
  cluster.spawn(3);
  await until("the cluster is healthy", async () => (await cluster.api("GET /cluster")).healthy);
  await tab.sees(HEALTHY);
  await tab.sees(/The charts may lack the traffic of node 3/);
});

test("without a quorum the first row names the nodes that are down, and their partitions are offline", async () => {
  await page.goto("about:blank");
  await Promise.all([cluster.kill(2), cluster.kill(3)]);
  // The session has ended with its other holders.
  await tab.go("overview");
  await tab.logIn("admin");
  await tab.sees("No active controller: node 2 and node 3 are down.");
  await assertOnFirstScreen(page.locator(".cause", { hasText: "next step" }));
  await tab.shoot("no-controller");
  await tab.go("topics");
  await page.locator("tr", { hasText: LONG }).getByText("8 offline").waitFor();
});
