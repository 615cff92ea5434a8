// Takes the README's picture: the overview of a busy cluster without warnings. The argument is the file to write.

import { setTimeout as sleep } from "node:timers/promises";
import { launch, Tab } from "./browser";
import { Cluster } from "./cluster";
import { Shop } from "./shop";

const cluster = await Cluster.start();
const shop = new Shop(cluster);
await shop.open();
const browser = await launch();
const tab = await Tab.open(browser, cluster.url);
const stop = new AbortController();
const trading = shop.trade(stop.signal);
await tab.go("overview");
await tab.logIn("admin");
// The charts need time to fill.
await sleep(60_000);
await tab.sees("Healthy.");
await tab.page.screenshot({ path: process.argv[2] });
stop.abort();
await trading;
await browser.close();
await shop.close();
await cluster.stop();
