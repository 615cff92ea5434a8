// A browser tab that also checks every API response against the OpenAPI description, and notes script
// errors, violations of the content security policy and requests to other origins.

import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { type Browser, chromium, type Page } from "playwright-core";
import { type Route, routes } from "../src/openapi";
import type { Schema } from "../src/schema";
import { PASSWORD } from "./cluster";

/** The overview of a healthy cluster, whose groups or clients may have warnings. */
export const HEALTHY = /^Healthy\.|The nodes and replicas are healthy/;
export const SCREENSHOTS = process.env.CONSOLE_SCREENSHOTS;
/** A folder of built assets to use in place of the embedded ones, which saves compiling the binary. */
const ASSETS = process.env.CONSOLE_ASSETS;

export function launch(): Promise<Browser> {
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  return chromium.launch({ executablePath });
}

function mismatches(schema: Schema, value: unknown, path: string): string[] {
  const type = value === null ? "null" : Array.isArray(value) ? "array" : typeof value;
  const types = [schema.type].flat();
  if (!types.includes(type) && !(types.includes("integer") && Number.isInteger(value)))
    return [`${path} is ${type}, not ${types}`];
  if (schema.enum && !schema.enum.includes(value)) return [`${path} is ${value}`];
  if (typeof value !== "object" || value === null) return [];
  const missing = (schema.required ?? []).filter((key) => !(key in value)).map((key) => `${path}.${key} is missing`);
  const inner = Object.entries(value).flatMap(([key, part]) => {
    const described = schema.items ?? schema.properties?.[key] ?? schema.additionalProperties;
    return described ? mismatches(described, part, `${path}.${key}`) : [];
  });
  return [...missing, ...inner];
}

export class Tab {
  readonly problems: string[] = [];

  private constructor(
    readonly page: Page,
    private readonly url: string,
  ) {}

  static async open(browser: Browser, url: string): Promise<Tab> {
    const page = await browser.newPage({
      viewport: { width: 1360, height: 820 },
      timezoneId: "Asia/Kolkata",
      permissions: ["clipboard-read", "clipboard-write"],
    });
    page.setDefaultTimeout(60_000);
    const tab = new Tab(page, url);
    page.on("pageerror", (error) => tab.problems.push(String(error)));
    page.on(
      "console",
      (message) => message.text().includes("Content Security Policy") && tab.problems.push(message.text()),
    );
    page.on("request", (request) => !request.url().includes(url) && tab.problems.push(`requested ${request.url()}`));
    page.on("response", async (response) => {
      const path = new URL(response.url()).pathname.split("/api/v1")[1]?.replace(/^\/topics\/[^/]+/, "/topics/{topic}");
      const name = `${response.request().method()} ${path}`;
      const route = (routes as Record<string, Route>)[name];
      // The body is gone if the page has cancelled the request.
      const body = route && response.ok() && (await response.json().catch(() => undefined));
      if (route && body) tab.problems.push(...mismatches(route.response, body, name));
    });
    if (ASSETS)
      await page.route("**/console/*", (route) =>
        route.fulfill({ path: join(ASSETS, route.request().url().split("/").at(-1) ?? "") }),
      );
    await page.goto(url);
    return tab;
  }

  async logIn(user: string, password = PASSWORD): Promise<void> {
    await this.page.getByLabel("User").fill(user);
    await this.page.getByLabel("Password").fill(password);
    await this.page.keyboard.press("Enter");
  }

  async go(fragment: string): Promise<void> {
    await this.page.goto(`${this.url}#/${fragment}`);
  }

  /** Waits until the page shows a text. */
  async sees(text: string | RegExp): Promise<void> {
    try {
      await this.page.getByText(text).filter({ visible: true }).first().waitFor();
    } catch {
      throw new Error(`the page does not show ${text}:\n${await this.page.locator("body").innerText()}`);
    }
  }

  async click(name: string): Promise<void> {
    await this.page.getByRole("button", { name, exact: true }).first().click();
  }

  clipboard(): Promise<string> {
    return this.page.evaluate(() => navigator.clipboard.readText());
  }

  /** Fills fields of the open dialog by name. */
  async fill(fields: Record<string, string>): Promise<void> {
    for (const [name, value] of Object.entries(fields)) await this.page.locator(`dialog [name="${name}"]`).fill(value);
  }

  async submit(fields: Record<string, string> = {}): Promise<void> {
    await this.fill(fields);
    await this.page.locator("dialog [type=submit]").click();
  }

  /** Takes screenshots in both themes and at a phone's width, if they are wanted. */
  async shoot(name: string): Promise<void> {
    if (!SCREENSHOTS) return;
    await this.page.locator(".loading").waitFor({ state: "detached" });
    for (const colorScheme of ["dark", "light"] as const) {
      await this.page.emulateMedia({ colorScheme });
      await this.page.locator(`html[data-theme=${colorScheme}]`).waitFor();
      await this.page.screenshot({ path: join(SCREENSHOTS, `${name}-${colorScheme}.png`) });
    }
    const viewport = this.page.viewportSize();
    await this.page.setViewportSize({ width: 390, height: 844 });
    await this.page.screenshot({ path: join(SCREENSHOTS, `${name}-narrow.png`) });
    if (viewport) await this.page.setViewportSize(viewport);
  }
}
