export interface Options {
  /** Topics that exist when the node is ready: names, or names with their partition counts. */
  topics?: readonly string[] | Record<string, number>;
  /** The node's settings, such as `{ "auto.create.topics.enable": false }`. */
  config?: Record<string, string | number | boolean>;
  /** The path of a file or a directory for `chronik apply`. It is applied when the node is ready. */
  apply?: string;
  /** How long the start may take. The default is 30,000. */
  timeoutMs?: number;
}

/** A running node. It also stops, and deletes its data, when this process ends. */
export interface ChronikNode {
  /** For KafkaJS. */
  readonly brokers: string[];
  /** For `bootstrap.servers`. */
  readonly bootstrapServers: string;
  readonly schemaRegistryUrl: string;
  readonly httpUrl: string;
  readonly dataDir: string;
  /** The end of the node's log, also after it has stopped. */
  log(): string;
  /** Stops the node and deletes its data. A second call does nothing. */
  stop(): Promise<void>;
}

/** Starts a Kafka broker with a schema registry, on free ports. If that fails, the error has the node's log. */
export function start(options?: Options): Promise<ChronikNode>;

/** Runs `test` with a new node, and stops the node afterwards. If `test` throws, the node's log is printed. */
export function withNode<T>(options: Options, test: (node: ChronikNode) => T | Promise<T>): Promise<T>;
