const { spawn } = require("node:child_process");
const { join } = require("node:path");
const { createInterface } = require("node:readline");

const LOG_CHARS_MAX = 1 << 16;
const STOP_MS = 40_000;
/** The settings that are passed as variables, because a node refuses a secret in a flag. */
const SECRET = /password|secret|jaas|alerts|\.key$/;

/**
 * @param {import("./index").Options} options
 * @returns {string[]}
 */
function argumentsOf({ topics = [], config = {}, apply }) {
  const isList = Array.isArray(topics) || typeof topics === "string";
  const names = isList ? [topics].flat() : Object.entries(topics).map(([name, count]) => `${name}:${count}`);
  return [
    ...["start", "--dev", "--json", "--stop-on-stdin-close"],
    ...["listen", "http", "registry"].map((listener) => `--${listener}=127.0.0.1:0`),
    ...names.map((name) => `--create-topic=${name}`),
    ...(apply ? [`--apply=${apply}`] : []),
    ...Object.entries(config).flatMap(([name, value]) => (SECRET.test(name) ? [] : [`--set=${name}=${value}`])),
  ];
}

/**
 * @param {import("./index").Options} options
 * @returns {NodeJS.ProcessEnv}
 */
function environmentOf({ config = {} }) {
  // The inherited variables are meant for the application, and the node would take them as settings.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(CHRONIK|KAFKA)_/.test(name)));
  for (const [name, value] of Object.entries(config).filter(([name]) => SECRET.test(name))) {
    const suffix = name.replace(/^chronik\./, "").replace(/[.-]/g, "_");
    env[`CHRONIK_${suffix.toUpperCase()}`] = String(value);
  }
  return env;
}

/** @type {typeof import("./index").start} */
const start = async (options = {}) => {
  const child = spawn(join(__dirname, "chronik"), argumentsOf(options), {
    env: environmentOf(options),
    // The node survives a kill of the tests' process group, and then cleans up when its input closes.
    detached: true,
  });
  let log = "";
  child.stderr.setEncoding("utf8").on("data", (text) => {
    log = (log + text).slice(-LOG_CHARS_MAX);
  });
  /** @type {Promise<string>} */
  const ended = new Promise((resolve) => {
    child.on("error", (error) => resolve(`could not be started (${error.message})`));
    child.on("close", (code, signal) => resolve(signal ? `was killed by ${signal}` : `exited with code ${code}`));
  });
  const handles = [child, .../** @type {import("node:net").Socket[]} */ ([child.stdout, child.stderr])];
  const stop = async () => {
    for (const handle of handles) handle.ref();
    child.stdin.destroy();
    const timer = setTimeout(() => child.kill("SIGKILL"), STOP_MS);
    await ended;
    clearTimeout(timer);
  };

  const { timeoutMs = 30_000 } = options;
  /** @type {NodeJS.Timeout | undefined} */
  let timer;
  /** @type {{ kafka: string[], registry: string, http: string, data_dir: string } | string} */
  const ready = await new Promise((resolve) => {
    timer = setTimeout(resolve, timeoutMs, `was not ready within ${timeoutMs} ms`);
    createInterface(child.stdout).once("line", (line) => resolve(JSON.parse(line)));
    ended.then(resolve);
  });
  clearTimeout(timer);
  if (typeof ready === "string") {
    await stop();
    throw new Error(`chronik ${ready}:\n${log}`);
  }
  // A node that a test forgets to stop must not keep the test process alive.
  for (const handle of handles) handle.unref();
  /** @type {import("node:net").Socket} */ (child.stdin).unref();
  return {
    brokers: ready.kafka,
    bootstrapServers: ready.kafka.join(","),
    schemaRegistryUrl: ready.registry,
    httpUrl: ready.http,
    dataDir: ready.data_dir,
    log: () => log,
    stop,
  };
};

/** @type {typeof import("./index").withNode} */
const withNode = async (options, test) => {
  const node = await start(options);
  try {
    return await test(node);
  } catch (error) {
    await node.stop();
    console.error(`Log of the Chronik node:\n${node.log()}`);
    throw error;
  } finally {
    await node.stop();
  }
};

module.exports = { start, withNode };
