// Work with records: search, filters, columns, exports, and sending a dead-letter queue back.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import type { Message } from "kafkajs";
import type { Browser } from "playwright-core";
import { type Retries, rewind } from "../src/pages/records/retry";
import { Tab } from "./browser";
import { type Cluster, PASSWORD } from "./cluster";
import type { Shop } from "./shop";

const LETTERS = 900;
const FILTER = 'status = "FAILED" and customer.id = 9007199254740993';
/** As doubles, the first two ids are equal. */
const CUSTOMERS = [
  ["9007199254740993", "M\\u00fcller"],
  ["9007199254740992", "Okafor"],
  ["17", "=HYPERLINK(1)"],
];

function letter(index: number): Message {
  const [id, name] = CUSTOMERS[index % 3] ?? [];
  const status = index % 4 ? "PAID" : "FAILED";
  const key = Buffer.alloc(8);
  key.writeBigInt64BE(BigInt(70_000 + index));
  return {
    key,
    value: `{"order":${70_000 + index},"status":"${status}","customer":{"id":${id},"name":"${name}"},"total":${index % 240}.50,"items":[{"sku":"SKU-${index % 17}"}]}`,
    headers: { "dlq.error": "payment gateway timeout", attempt: Buffer.from([0, 0, 0, 3]) },
  };
}

export function recordTests(cluster: Cluster, shop: Shop, browser: Browser, tab: Tab): void {
  const { page } = tab;
  const enter = async (label: string, text: string): Promise<void> => {
    await page.getByLabel(label).fill(text);
    await page.keyboard.press("Enter");
  };
  const consume = async (topic: string, ...args: string[]): Promise<string[]> => {
    const lines = (await cluster.command("consume", topic, "--from-beginning", "--json", ...args)).trim().split("\n");
    const contents = lines.map((line) =>
      JSON.stringify(JSON.parse(line), ["key", "key_base64", "value", "headers", "dlq.error", "attempt"]),
    );
    return contents.sort();
  };

  test("records are found by whatever the page shows, and Escape clears the search", async () => {
    await cluster.api("POST /topics", { name: "sales.dlq", partitions: 2 });
    await cluster.api("POST /topics", { name: "sales", partitions: 3 });
    const producer = await shop.producer("dead-letters");
    await producer.send({ topic: "sales.dlq", messages: Array.from({ length: LETTERS }, (_, index) => letter(index)) });
    await tab.go("topics/sales.dlq/records");
    await tab.sees(/^Newest 50$/);
    await tab.shoot("records-newest");
    const widths = await page
      .locator(".record")
      .first()
      .evaluate((row) => [row, row.lastElementChild].map((part) => part?.clientWidth ?? 0));
    assert.ok((widths[1] ?? 0) > (widths[0] ?? 0) / 2, String(widths));
    for (const [text = "", marked = ""] of [
      ['"status": "FAILED"', '"status":"FAILED"'],
      ["MÜLLER", "Müller"],
      ["70123", "70123"],
    ]) {
      await enter("Search records", text);
      await page.locator("mark").getByText(marked).first().waitFor();
    }
    await tab.sees(`1 record from ${LETTERS} of`);
    assert.equal(await page.locator(".record .key").innerText(), "70123");
    await page.keyboard.press("Escape");
    await tab.sees(/^Newest 50$/);
    assert.doesNotMatch(page.url(), /q=/);
  });

  test("mistakes in a filter of records are pointed out", async () => {
    await enter("Filter by fields", "status = FAILED");
    await tab.sees('At character 10: text needs quotes: "FAILED"');
    assert.equal(await page.locator("pre mark").innerText(), "F");
    await tab.click("Syntax");
    await tab.shoot("records-mistake");
    await enter("Filter by fields", 'stauts = "FAILED"');
    await tab.sees("No scanned record has the field stauts");
  });

  test("one customer's failed records are found, shared, exported and sent back to their topic", async () => {
    await enter("Filter by fields", FILTER);
    await tab.sees(/^Newest 50$/);
    await tab.click("Columns");
    await tab.click("customer.name");
    await tab.click("total");
    await page.getByRole("columnheader", { name: "total" }).waitFor();
    await tab.shoot("records-columns");
    await page.reload();
    await page.locator(".record").first().click();
    assert.equal(await page.getByLabel("Filter by fields").inputValue(), FILTER);
    assert.deepEqual([...new Set(await page.locator('[data-label="customer.name"]').allInnerTexts())], ["Müller"]);
    await tab.shoot("records-filter");

    await page.setViewportSize({ width: 390, height: 844 });
    for (const part of [".key", ".value"]) {
      const box = await page.locator(`.record ${part}`).first().boundingBox();
      assert.ok(box && box.width > 300 && box.x + box.width <= 390, part);
    }
    await tab.shoot("records-phone");
    await page.setViewportSize({ width: 1360, height: 820 });

    const expected = await consume("sales.dlq", "--filter", FILTER);
    assert.equal(expected.length, LETTERS / 12);
    await tab.click("Send to topic");
    await tab.submit({ target: "sale" });
    await tab.sees("Topic sale does not exist");
    await page.getByLabel(`all matches in ${LETTERS} offsets`).check();
    await tab.shoot("send-choose");
    await tab.submit({ target: "sales" });
    await tab.sees("from sales.dlq to sales?");
    await tab.shoot("send-confirm");
    await tab.click("Send");
    await tab.sees(`Sent ${expected.length} records to sales.`);
    await tab.shoot("send-done");
    await tab.click("Close");
    assert.deepEqual(await consume("sales"), expected);

    await enter("Filter by fields", "customer.id = 17 and total < 3");
    await tab.sees("4 records from");
    await tab.click("Export");
    await page.getByLabel("CSV").check();
    await tab.shoot("export");
    const [download] = await Promise.all([page.waitForEvent("download"), tab.click("Download")]);
    const rows = readFileSync(await download.path(), "utf8")
      .trimEnd()
      .split("\r\n");
    assert.match(rows[0] ?? "", /^\ufeff"topic",.*"key","customer.name","total","value"/);
    assert.deepEqual(
      rows.slice(1).map((row) => row.includes(`,"'=HYPERLINK(1)",2.50,`)),
      [true, true, true, true],
    );
  });

  test("records are copied to the clipboard, and sent to their own topic only once", async () => {
    await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await tab.go("topics/sales/records?q=70012");
    await tab.sees("1 record from");
    await page.locator(".record button").click();
    await tab.click("Copy record");
    await tab.sees("Copied to the clipboard");
    assert.equal(JSON.parse(await page.evaluate(() => navigator.clipboard.readText())).value, letter(12).value);
    for (const [button = "", sent] of [
      ["Send record", "1 record"],
      ["Send to topic", "1 record"],
    ]) {
      await tab.click(button);
      await tab.submit({ target: "sales" });
      await tab.click("Send");
      await tab.sees(`Sent ${sent} to sales.`);
      await tab.click("Close");
    }
    await tab.click("Refresh");
    await tab.sees("3 records from");
  });

  test("dead letters go back to their topic, after a preview", async () => {
    await cluster.command("topic", "create", "mail", "dlq.mail");
    const headers = { "__dlq.errors.topic": "mail", "__dlq.errors.partition": "0", trace: "7" };
    const producer = await shop.producer("mailer");
    await producer.send({
      topic: "dlq.mail",
      messages: [
        { key: "ada", value: "welcome", headers },
        { value: null, headers },
      ],
    });
    await tab.go("topics/dlq.mail/records");
    await tab.click("Redrive dead letters");
    await tab.click("Review");
    await tab.sees("Send 1 dead letter back to mail?");
    await tab.sees("Skips 1 record without a payload.");
    await tab.shoot("redrive-confirm");
    assert.equal(await cluster.command("consume", "mail", "--from-beginning"), "");
    await tab.click("Redrive");
    await tab.sees("Sent 1 record to mail.");
    await tab.click("Close");
    const sent = await cluster.command("consume", "mail", "--from-beginning", "--format", "%k %v %h");
    assert.equal(sent.trim(), "ada welcome trace=7,chronik.redrive.count=1");
    await cluster.command("topic", "delete", "mail", "dlq.mail", "--yes");
  });

  test("a copy of records goes back to its failures until each is sent or refused", () => {
    const response = (start: number, failed: number[], rejected: number[] = []) =>
      ({
        partitions: [{ partition: 0, remaining: { start, end: 100 } }],
        failed: [...failed, ...rejected].map((offset) => ({
          partition: 0,
          offset,
          rejected: rejected.includes(offset),
        })),
      }) as Parameters<typeof rewind>[0];
    let retries: Retries = [];
    const next = (...args: Parameters<typeof response>) => {
      const [coverage, after] = rewind(response(...args), retries);
      retries = after;
      return [coverage[0]?.remaining?.start, after[0]?.end, after[0]?.offsets];
    };
    assert.deepEqual(next(50, [10, 40], [5]), [10, 50, [10, 40]]);
    // This page ends before the first one did, so the records up to 50 must still be left out.
    assert.deepEqual(next(30, [10]), [10, 50, [10, 40]]);
    assert.deepEqual(next(30, []), [40, 50, [40]]);
    assert.deepEqual(next(45, []), [50, undefined, undefined]);
  });

  test("records cannot be sent without the right to write", async () => {
    await cluster.command("acl", "add", "--principal", "User:support", "--operation", "read", "--topic", "sales");
    await cluster.api("PUT /users", { password: PASSWORD }, "/users?name=support");
    const support = await Tab.open(browser, cluster.url);
    await support.logIn("support");
    await support.sees("1 topic");
    await support.go("topics/sales/records");
    await support.click("Send to topic");
    await support.submit({ target: "sales" });
    await support.sees("This needs the WRITE permission on topic sales");
    const scan = { ranges: [0, 1, 2].map((partition) => ({ partition, end: 1 })) };
    const response = await fetch(`${cluster.url}api/v1/topics/sales/copy`, {
      method: "POST",
      headers: { authorization: `Basic ${btoa(`support:${PASSWORD}`)}` },
      body: JSON.stringify({ scan, target: "sales" }),
    });
    assert.equal(response.status, 403);
    await support.page.close();
  });

  test("a long search of records shows its progress, stops and continues", async () => {
    // Each request covers 300 offsets, and the second waits, as they would on a large topic.
    let requests = 0;
    await page.route("**/scan", async (route) => {
      const body = route.request().postDataJSON();
      if (++requests === 2) return;
      const response = await route.fetch();
      const json = await response.json();
      if (!body.ranges) {
        for (const of of json.partitions) {
          of.scanned.start = of.scanned.end - 150;
          of.remaining.end = of.scanned.start;
        }
      }
      await route.fulfill({ response, json });
    });
    await tab.go("topics/sales.dlq/records?q=nowhere");
    await tab.sees(/33 %, .* read/);
    await tab.shoot("records-progress");
    await tab.click("Stop");
    await tab.sees(/^Stopped$/);
    await tab.click("Continue");
    await tab.sees(`0 records from ${LETTERS} of ${LETTERS} offsets`);
    await tab.sees(/^Complete$/);
    await page.unroute("**/scan");
  });

  test("records of aborted and open transactions are marked", async () => {
    await cluster.api("POST /topics", { name: "ledger", partitions: 1 });
    const producer = await shop.producer("ledger", "admin", "ledger-writer");
    const write = async (value: string) => {
      const transaction = await producer.transaction();
      await transaction.send({
        topic: "ledger",
        messages: [{ key: Buffer.from("0123456789ab4def8123456789abcdef", "hex"), value }],
      });
      return transaction;
    };
    await (await write("first")).commit();
    await (await write("second")).abort();
    const open = await write("third");
    await tab.go("topics/ledger/records");
    await tab.sees("3 records from");
    assert.deepEqual(await page.locator(".record .value").allInnerTexts(), ["open third", "aborted second", "first"]);
    await tab.sees("01234567-89ab-4def-8123-456789abcdef");
    await tab.shoot("records-transactions");
    await open.abort();
  });
}
