// Logs in to the console in Chromium, with the browser's own check of the certificate, and prints the list of topics.
const { chromium } = require("playwright-core");

async function main() {
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium" });
  const page = await browser.newPage();
  await page.goto("https://kafka-1:9080/");
  await page.getByLabel("User").fill("admin");
  await page.getByLabel("Password").fill(process.env.PASSWORD);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Topics" }).first().click();
  console.log(await page.getByRole("link", { name: "orders" }).innerText());
  await browser.close();
}

main();
