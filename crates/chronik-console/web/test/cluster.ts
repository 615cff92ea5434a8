// Three nodes of the built binary on loopback, with SASL, ACLs and the schema registry.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Kafka, logLevel } from "kafkajs";
import type { Body, Response, RouteName } from "../src/openapi";

export const PASSWORD = "correct horse";
const BINARY = process.env.CONSOLE_BINARY ?? "chronik";
const SOURCE = 4;
const SECRETS = { CHRONIK_ADMIN_PASSWORD: PASSWORD, CHRONIK_CLUSTER_SECRET: "the-secret-of-the-console-tests-0123" };
const SETTINGS = [
  "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
  "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
  "offsets.topic.num.partitions=3",
  "transaction.state.log.num.partitions=3",
  "group.initial.rebalance.delay.ms=0",
  "chronik.findings.interval.ms=1500",
];

async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

/** Polls until a condition holds. A failure to evaluate it counts as "not yet". */
export async function until(what: string, holds: () => Promise<boolean>): Promise<void> {
  const deadline = Date.now() + 120_000;
  while (!(await holds().catch(() => false))) {
    if (Date.now() > deadline) throw new Error(`timed out waiting until ${what}`);
    await sleep(200);
  }
}

export class Cluster {
  private readonly nodes = new Map<number, ChildProcess>();

  private constructor(
    private readonly ports: number[],
    private readonly folder: string,
    private readonly hasBackup: boolean,
  ) {}

  static async start({ hasBackup = false } = {}): Promise<Cluster> {
    const parent = process.env.CONSOLE_WORK ?? tmpdir();
    mkdirSync(parent, { recursive: true });
    const cluster = new Cluster(await freePorts(10), mkdtempSync(join(parent, "console-")), hasBackup);
    process.on("exit", () => {
      for (const node of cluster.nodes.values()) node.kill("SIGKILL");
    });
    for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
    for (const id of [1, 2, 3]) cluster.spawn(id);
    await until("three nodes are healthy", async () => {
      const { healthy, nodes } = await cluster.api("GET /cluster");
      return healthy && nodes.length === 3;
    });
    return cluster;
  }

  private address(id: number, listener: 0 | 1 | 2): string {
    return `127.0.0.1:${this.ports[(id - 1) * 3 + listener]}`;
  }

  get url(): string {
    return `http://${this.address(1, 2)}/`;
  }

  spawn(id: number): void {
    const voters = [1, 2, 3].map((voter) => `${voter}@${this.address(voter, 1)}`).join(",");
    const flags = {
      "node-id": id,
      voters,
      listen: this.address(id, 0),
      http: this.address(id, 2),
      registry: "127.0.0.1:0",
      "data-dir": join(this.folder, `node-${id}`),
    };
    const args = Object.entries(flags).flatMap(([name, value]) => [`--${name}`, String(value)]);
    const backup = [
      `chronik.remote.url=file://${join(this.folder, "backup")}`,
      "chronik.remote.upload.interval.ms=1000",
      `chronik.table.url=file://${this.folder}/lake`,
    ];
    const settings = [...SETTINGS, ...(this.hasBackup ? backup : [])];
    this.run(id, [...args, ...settings.flatMap((setting) => ["--set", setting])], SECRETS);
  }

  private run(id: number, args: string[], variables: Record<string, string> = {}): void {
    const env = { ...process.env, ...variables };
    const log = openSync(join(this.folder, `node-${id}.log`), "a");
    this.nodes.set(id, spawn(BINARY, ["start", ...args], { env, stdio: ["ignore", log, log] }));
  }

  /** Starts a node that is a cluster of its own, without a login, and returns its address. */
  async startSource(): Promise<string> {
    const address = this.address(SOURCE, 0);
    this.run(SOURCE, ["--listen", address, "--http", "", "--data-dir", join(this.folder, "source")]);
    await until(
      "the source is ready",
      async () => !!(await promisify(execFile)(BINARY, ["topic", "list", "-b", address])),
    );
    return address;
  }

  async kill(id: number): Promise<void> {
    const node = this.nodes.get(id);
    this.nodes.delete(id);
    if (node?.kill("SIGKILL")) await once(node, "exit");
  }

  async stop(): Promise<void> {
    await Promise.all([1, 2, 3, SOURCE].map((id) => this.kill(id)));
    rmSync(this.folder, { recursive: true });
  }

  /** Calls the API as the admin. `path` replaces the route's, for names. */
  async api<R extends RouteName>(route: R, body?: Body<R>, path = route.split(" ")[1]): Promise<Response<R>> {
    const response = await fetch(`${this.url}api/v1${path}`, {
      method: route.split(" ")[0],
      headers: { authorization: `Basic ${btoa(`admin:${PASSWORD}`)}` },
      body: body && JSON.stringify(body),
    });
    if (!response.ok) throw new Error(`${route}: ${await response.text()}`);
    return (await response.json()) as Response<R>;
  }

  /** The CPU time that the nodes have used, in milliseconds. */
  cpu(): number {
    const ticks = [...this.nodes.values()].map(({ pid }) => {
      const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(" ");
      return Number(fields[13]) + Number(fields[14]);
    });
    return 10 * ticks.reduce((sum, used) => sum + used);
  }

  /** Runs the command line as the admin, and returns its output. */
  async command(...args: string[]): Promise<string> {
    const env = {
      ...process.env,
      CHRONIK_BOOTSTRAP: this.address(1, 0),
      CHRONIK_SASL_USERNAME: "admin",
      CHRONIK_SASL_PASSWORD: PASSWORD,
    };
    return (await promisify(execFile)(BINARY, args, { env })).stdout;
  }

  client(clientId: string, username = "admin"): Kafka {
    const sasl = { mechanism: "scram-sha-256" as const, username, password: PASSWORD };
    const brokers = [this.address(1, 0), this.address(2, 0)];
    return new Kafka({
      clientId,
      brokers,
      sasl,
      logLevel: logLevel.NOTHING,
      connectionTimeout: 30_000,
      authenticationTimeout: 30_000,
      retry: { retries: 10 },
    });
  }
}
