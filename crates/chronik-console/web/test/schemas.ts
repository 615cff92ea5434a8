// Work with schemas: registering and comparing versions, and producing and finding records that have one.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import type { Tab } from "./browser";
import type { Cluster } from "./cluster";
import type { Shop } from "./shop";

const SUBJECT = "invoices-value";
const FIELDS = [
  { name: "id", type: "long" },
  { name: "customer", type: "string" },
  { name: "total", type: { type: "bytes", logicalType: "decimal", precision: 24, scale: 2 } },
];
/** A double holds neither number. */
const [ID, TOTAL] = ["9007199254740993", "12345678901234567890.10"];

const invoice = (...more: object[]): string =>
  JSON.stringify({ type: "record", name: "Invoice", namespace: "shop", fields: [...FIELDS, ...more] }, null, 2);

export function schemaTests(cluster: Cluster, shop: Shop, tab: Tab, markup: string): void {
  const { page } = tab;
  const editor = page.locator('textarea[name="text"]');

  test("a schema is registered from its topic, and an incompatible change names its field and rule", async () => {
    await cluster.api("POST /topics", { name: "invoices", partitions: 1 });
    await tab.go("schemas");
    await tab.sees("No subjects yet");
    await tab.go("topics/invoices/schemas");
    await page.getByRole("link", { name: "values" }).click();
    await editor.fill(invoice());
    await tab.click("Register");
    await tab.sees("Avro, schema id 1");

    await page.getByRole("link", { name: "New version" }).click();
    assert.match(await editor.inputValue(), /"name": "Invoice"/);
    await editor.fill(invoice({ name: "currency", type: "string" }));
    await tab.click("Register");
    await tab.sees("READER_FIELD_MISSING_DEFAULT_VALUE");
    assert.match(await page.locator(".problems .at").innerText(), /currency/);
    await tab.shoot("schema-incompatible");
    await editor.fill(invoice({ name: "currency", type: "string", default: "EUR", doc: markup }));
    await tab.click("Check");
    await tab.sees("valid and compatible");
    await tab.click("Register");
    await tab.sees("2 versions · compatibility BACKWARD");
    await tab.sees("Avro, schema id 2");
    await tab.shoot("schema");
    await page.getByRole("link", { name: "Compare with version 1" }).click();
    await tab.sees("Version 2 is compatible with version 1");
    assert.match((await page.locator(".comparison .good").allInnerTexts()).join(), /currency/);
    assert.equal(await page.locator(".comparison .bad").count(), 0);
    await tab.shoot("schema-comparison");
  });

  test("a record is encoded with the schema, and found and exported with exact numbers", async () => {
    const producer = await shop.producer("invoices");
    await producer.send({ topic: "invoices", messages: [{ value: Buffer.from([0, 0, 0, 0, 99, 255]) }] });
    await tab.go("topics/invoices/records");
    await tab.sees("1 record could not be decoded");
    for (const id of [ID, "9007199254740992"]) {
      await tab.click("Produce");
      await tab.sees("JSON for version 2 of the Avro schema");
      // The template arrives later, and would undo the selection by which the text is replaced.
      await page.waitForFunction(() => document.querySelector<HTMLTextAreaElement>("dialog [name=value]")?.value);
      await tab.submit({ value: `{"id": ${id}, "customer": 5, "total": ${TOTAL}}` });
      await tab.sees(/The value cannot be encoded.*customer/);
      await tab.shoot("schema-produce");
      await tab.submit({ value: `{"id": ${id}, "customer": ${JSON.stringify(markup)}, "total": ${TOTAL}}` });
      await tab.sees(`{"id":${id},`);
    }
    await page.locator(".record").last().click();
    await tab.sees("Not decoded.");
    await page.locator(".record").first().click();
    await tab.shoot("schema-records");

    await tab.go(`topics/invoices/records?filter=${encodeURIComponent(`id = ${ID}`)}`);
    await tab.sees("1 record from 3 of 3 offsets");
    await tab.click("Columns");
    await tab.click("total");
    assert.equal(await page.locator('[data-label="total"]').innerText(), TOTAL);
    await tab.click("Export");
    await page.getByLabel("CSV").check();
    const [download] = await Promise.all([page.waitForEvent("download"), tab.click("Download")]);
    assert.ok(readFileSync(await download.path(), "utf8").includes(`,${TOTAL},"{""id"":${ID},`));
    await page.locator(".record").click();
    assert.ok((await page.locator(".content pre").innerText()).includes(`"id": ${ID},`));
    await page.getByRole("link", { name: `${SUBJECT}, version 2` }).click();
    await tab.sees("Avro, schema id 2");
  });

  test("subjects are searched, and deleted only by their name", async () => {
    const body = { type: "AVRO" as const, text: '"string"' };
    await cluster.api("POST /subject/versions", body, `/subject/versions?name=${encodeURIComponent(markup)}`);
    await page.keyboard.type("gr");
    await tab.sees("2 subjects in the built-in registry");
    await tab.shoot("schemas");
    await page.getByLabel("Search subjects").fill("INJECTED");
    await tab.sees("1 matching subject");
    await page.getByRole("link", { name: markup }).click();
    await tab.click("Delete subject");
    await tab.fill({ confirm: SUBJECT });
    assert.ok(await page.locator("dialog [type=submit]").isDisabled());
    await tab.submit({ confirm: markup });
    await tab.sees("1 subject in the built-in registry");
  });
}
