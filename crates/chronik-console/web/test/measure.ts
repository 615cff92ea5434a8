// What the console must reach, on three nodes with SASL and ACLs: the cost of a live tail, and the time to
// show each page of a large cluster. Prints a table, and fails if a target is missed.

import { setTimeout as sleep } from "node:timers/promises";
import { launch, Tab } from "./browser";
import { Cluster, until } from "./cluster";

const [TOPICS, GROUPS] = [5000, 1000];
const PAGE_MS_MAX = 1000;
const PAGE_LOADS = 5;
const TAIL_PAIRS = 7;
const RUN_SECONDS = 4;
/** Of 1 KiB each. */
const RECORDS_PER_SECOND = "50000";
const THROUGHPUT_RATIO_MIN = 0.95;
/** The longest task of the page's main thread that does not count as a freeze. */
const TASK_MS_MAX = 200;

/** Each page, and a selector that matches once it is usable. */
const PAGES: Record<string, string> = {
  overview: "text=Healthy.",
  topics: "text=Show more",
  "topics/team-1.events-1/partitions": "tbody tr",
  "topics/team-1.events-1/records": ".record",
  "topics/team-1.events-1/consumers": "tbody tr",
  "topics/team-1.events-1/configuration": "tbody tr",
  groups: "text=Show more",
  "groups/group-1": "tbody tr",
  "why/replicas": "text=No leader has a follower",
  "why/rebalances": "text=No recent rebalances",
  "why/transactions": "text=No open transactions",
  "why/denials": "text=No denied requests",
  "why/clients": "tbody tr",
  "security/users": "tbody tr",
};

interface Produced {
  mb_per_second: number;
  latency_ms: { p50: number; p99: number };
  /** Of the nodes, including the read-back. */
  cpu: number;
}

const cluster = await Cluster.start();
const browser = await launch();
const tab = await Tab.open(browser, cluster.url);
const { page } = tab;

function median(values: number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? Number.NaN;
}

function spread(values: number[], digits: number): string {
  const [middle, low, high] = [median(values), Math.min(...values), Math.max(...values)].map((v) => v.toFixed(digits));
  return `${middle} (${low} to ${high})`;
}

function report(what: string, result: string, isMet?: boolean): void {
  console.log(`| ${what} | ${result} | ${isMet === undefined ? "" : isMet ? "met" : "MISSED"} |`);
  if (isMet === false) process.exitCode = 1;
}

async function benchmarkTopic(): Promise<string> {
  let topic: string | undefined;
  await until("the benchmark has a topic", async () => {
    topic = (await cluster.api("GET /topics")).items.find(({ name }) => name.includes("bench"))?.name;
    return topic !== undefined;
  });
  return topic ?? "";
}

/** Shows a topic live. Returns the page's longest task, in milliseconds. */
async function watch(topic: string, ended: Promise<unknown>): Promise<number> {
  await tab.go(`topics/${topic}/records`);
  await tab.click("Live");
  const tasks = await page.evaluateHandle(() => {
    const durations = [0];
    const observer = new PerformanceObserver((list) => durations.push(...list.getEntries().map((e) => e.duration)));
    observer.observe({ type: "longtask" });
    return durations;
  });
  await tab.sees(/skipped [\d,]+ to keep up/);
  await ended;
  return Math.max(...(await tasks.jsonValue()));
}

/** Sends the requests of a live tail. A browser would take its CPU time from the nodes on this machine. */
async function poll(topic: string, seconds: number): Promise<void> {
  for (let second = 0; second < seconds; second++) {
    await cluster.api("POST /topics/{topic}/scan", { direction: "backward", quick: true }, `/topics/${topic}/scan`);
    await sleep(1000);
  }
}

/** One run of `chronik bench produce`, which reads its records back. */
async function produce(rate: string, seconds: number): Promise<Produced> {
  const cpu = cluster.cpu();
  const flags = [`--rate=${rate}`, "--warmup=1s", `--duration=${seconds - 1}s`, "--json", "--quiet"];
  const output = await cluster.command("bench", "produce", ...flags);
  return { ...JSON.parse(output).produce, cpu: cluster.cpu() - cpu };
}

async function measureFreezes(): Promise<void> {
  const produced = produce(RECORDS_PER_SECOND, 20);
  const longest = await watch(await benchmarkTopic(), produced);
  await page.goto("about:blank");
  const what = `longest task of a page that tails ${(await produced).mb_per_second.toFixed(0)} MB/s, ms`;
  report(what, longest ? String(longest) : "below 50", longest <= TASK_MS_MAX);
}

/** Reports ratios of runs with a tail to runs without. */
async function measureTail(rate: string, measures: Record<string, (run: Produced) => number>): Promise<void> {
  const run = async (isTailed: boolean): Promise<Produced> => {
    const produced = produce(rate, RUN_SECONDS);
    await poll(await benchmarkTopic(), isTailed ? RUN_SECONDS - 1 : 0);
    return produced;
  };
  const pairs: { tailed: Produced; alone: Produced }[] = [];
  for (let pair = 0; pair < TAIL_PAIRS; pair++) {
    if (pair % 2) pairs.push({ tailed: await run(true), alone: await run(false) });
    else pairs.push({ alone: await run(false), tailed: await run(true) });
  }
  const ratios = (of: (run: Produced) => number): number[] => pairs.map(({ tailed, alone }) => of(tailed) / of(alone));
  const throughput = ratios((produced) => produced.mb_per_second);
  const reached = median(pairs.map(({ tailed }) => tailed.mb_per_second)).toFixed(0);
  const isKept = median(throughput) >= THROUGHPUT_RATIO_MIN;
  report(`rate ${rate} (${reached} MB/s): throughput with a tail against without`, spread(throughput, 2), isKept);
  for (const [what, of] of Object.entries(measures)) report(`the same: ${what}`, spread(ratios(of), 2));
}

async function populate(): Promise<void> {
  const name = (index: number): string => `team-${index % 10}.events-${index}`;
  const admin = cluster.client("populate").admin();
  await admin.connect();
  for (let first = 0; first < TOPICS; first += 500) {
    const topics = Array.from({ length: 500 }, (_, index) => ({ topic: name(first + index), numPartitions: 1 }));
    await admin.createTopics({ topics, waitForLeaders: false, timeout: 60_000 });
  }
  await until("all topics have leaders", async () => (await cluster.api("GET /cluster")).healthy);
  for (let group = 0; group < GROUPS; group++) {
    const items = [0, 1, 2].map((n) => ({ topic: name(group + n * GROUPS), partition: 0, offset: 0 }));
    await cluster.api("PUT /group/offsets", { items }, `/group/offsets?name=group-${group}`);
  }
  await cluster.api("POST /topics/{topic}/records", { value: { text: "v" } }, `/topics/${name(1)}/records`);
}

/** Each load begins in an empty tab, so it includes the script and the session's first request. */
async function measurePages(): Promise<void> {
  for (const [fragment, usable] of Object.entries(PAGES)) {
    const times = [];
    for (let load = 0; load < PAGE_LOADS; load++) {
      await page.goto("about:blank");
      const began = performance.now();
      await tab.go(fragment);
      // `waitFor` looks less and less often, up to half a second apart.
      while (!(await page.locator(usable).first().isVisible())) {
        if (performance.now() - began > 60 * PAGE_MS_MAX) throw new Error(`${fragment} does not show ${usable}`);
        await sleep(20);
      }
      times.push(performance.now() - began);
    }
    report(`${fragment}, ms`, spread(times, 0), Math.max(...times) <= PAGE_MS_MAX);
  }
}

try {
  await tab.logIn("admin");
  await tab.sees("Healthy.");
  await measureFreezes();
  await measureTail(RECORDS_PER_SECOND, {
    "produce p50": (run) => run.latency_ms.p50,
    "produce p99": (run) => run.latency_ms.p99,
    "CPU time of the nodes": (run) => run.cpu,
  });
  await measureTail("max", {});
  await populate();
  await measurePages();
} finally {
  await browser.close();
  await cluster.stop();
}
// The client that populated the cluster stays connected, for the page of clients.
process.exit();
