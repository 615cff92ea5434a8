// A small online shop on the cluster: topics, users, ACLs, quotas, producers and consumer groups.

import { setTimeout as sleep } from "node:timers/promises";
import { type Consumer, type Message, Partitioners, type Producer } from "kafkajs";
import { type Cluster, PASSWORD, until } from "./cluster";

export const ORDERS = 600;
const TOPICS: [string, number, Record<string, string>][] = [
  ["orders", 6, { "retention.ms": "2592000000", "max.message.bytes": "2097152" }],
  ["payments", 3, { "min.insync.replicas": "2" }],
  ["customers", 3, { "cleanup.policy": "compact" }],
  ["inventory.changes", 2, {}],
  ["web.page-views", 3, { "retention.ms": "86400000" }],
  ["orders.dead-letter", 1, {}],
];
const CITIES = ["Lisbon", "Kraków", "Osaka", "Toronto", "Nairobi", "Zürich", "Recife"];

function order(index: number): Message {
  const items = [{ sku: `SKU-${1000 + ((index * 37) % 900)}`, quantity: 1 + (index % 3) }];
  const value = {
    id: 48_000 + index,
    status: index % 11 ? "paid" : "refunded",
    city: CITIES[index % 7],
    total: ((index * 7919) % 24_000) / 100,
    items,
  };
  return {
    key: `customer-${(index * 131) % 997}`,
    value: JSON.stringify(value),
    headers: { source: index % 4 ? "web" : "mobile", "trace-id": `t${index}.` },
  };
}

const orders = (first: number, count: number): Message[] =>
  Array.from({ length: count }, (_, index) => order(first + index));

export class Shop {
  private readonly clients: (Producer | Consumer)[] = [];
  private checkout?: Producer;

  constructor(private readonly cluster: Cluster) {}

  async open(): Promise<void> {
    const { cluster } = this;
    for (const [name, partitions, configs] of TOPICS)
      await cluster.api("POST /topics", { name, partitions, replication_factor: 3, configs });
    const acls = [
      ["checkout", "WRITE", "TOPIC", "*"],
      ["analyst", "READ", "TOPIC", "orders"],
      ["analyst", "READ", "GROUP", "analytics"],
    ].map(([user, operation = "", resource_type = "", resource = ""]) => ({
      principal: `User:${user}`,
      host: "*",
      permission: "ALLOW" as const,
      operation,
      resource_type,
      pattern_type: resource_type === "GROUP" ? ("PREFIXED" as const) : ("LITERAL" as const),
      resource,
    }));
    await cluster.api("POST /acls", { items: acls });
    await cluster.api("PUT /quotas", {
      entity: { user: "analyst" },
      limits: { consumer_byte_rate: 10 << 20, request_percentage: 50 },
    });
    for (const user of ["checkout", "analyst"])
      await cluster.api("PUT /users", { password: PASSWORD }, `/users?name=${user}`);
    this.checkout = await this.producer("checkout-service", "checkout");
    const now = Date.now();
    const past = orders(0, ORDERS).map((message, index) => ({
      ...message,
      timestamp: String(now - (ORDERS - index) * 1370),
    }));
    await this.checkout.send({ topic: "orders", messages: past });
    for (const topic of ["payments", "customers", "inventory.changes"])
      await this.checkout.send({ topic, messages: orders(0, topic.length * 9) });
    const items = [0, 1, 2, 3, 4, 5].map((partition) => ({ topic: "orders", partition, offset: 20 + partition * 9 }));
    await until(
      "offsets can be committed",
      async () => !!(await cluster.api("PUT /group/offsets", { items }, "/group/offsets?name=analytics-daily")),
    );
    await this.consume("fulfilment", "warehouse-1", "orders");
    await this.consume("fulfilment", "warehouse-2", "orders");
  }

  async producer(clientId: string, user?: string, transactionalId?: string): Promise<Producer> {
    const options = {
      createPartitioner: Partitioners.DefaultPartitioner,
      transactionalId,
      transactionTimeout: 600_000,
      idempotent: !!transactionalId,
    };
    const producer = this.cluster.client(clientId, user).producer(options);
    this.clients.push(producer);
    await producer.connect();
    return producer;
  }

  async consume(groupId: string, clientId: string, topic: string): Promise<Consumer> {
    const consumer = this.cluster
      .client(clientId)
      .consumer({ groupId, heartbeatInterval: 1000, maxWaitTimeInMs: 1000 });
    this.clients.push(consumer);
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    await consumer.run({ eachBatch: async () => undefined });
    return consumer;
  }

  /** Produces at a varying rate until the signal. */
  async trade(signal: AbortSignal): Promise<void> {
    for (let round = 0; !signal.aborted; round++) {
      const count = Math.round(120 + 50 * Math.sin(round / 9) + 25 * Math.sin(round / 2.3));
      await this.checkout?.send({ topic: "web.page-views", messages: orders(round, count) });
      await this.checkout?.send({ topic: "orders", messages: orders(ORDERS + round * 9, 9) });
      await sleep(400);
    }
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.clients.map((client) => client.disconnect()));
  }
}
