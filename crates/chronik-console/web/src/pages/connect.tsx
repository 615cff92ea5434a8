// The settings with which clients connect to this cluster.

import type { JSX } from "preact";
import { useQuery } from "../api";
import type { Response } from "../openapi";
import { href } from "../route";
import { Header, Loaded, Section, Tabs } from "../ui/basics";
import { Copy } from "../ui/clipboard";

type Connection = Response<"GET /connection">;

interface Target {
  servers: string[];
  protocol: string;
  hasTls: boolean;
  /** Undefined without SASL. */
  mechanism?: string;
  /** The URLs of the schema registry; empty without one. */
  registries: string[];
}

const TABS = { java: "Java", librdkafka: "librdkafka", python: "Python", javascript: "KafkaJS", chronik: "chronik" };
const PREFERRED_MECHANISMS = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];

function librdkafka({ servers, protocol, hasTls, mechanism }: Target): string[][] {
  return [
    ["bootstrap.servers", servers.join(",")],
    ...(protocol === "PLAINTEXT" ? [] : [["security.protocol", protocol]]),
    ...(hasTls ? [["ssl.ca.location", "ca.pem"]] : []),
    ...(mechanism
      ? [
          ["sasl.mechanism", mechanism],
          ["sasl.username", "USER"],
          ["sasl.password", "PASSWORD"],
        ]
      : []),
    ["socket.timeout.ms", "10000"],
    ["request.timeout.ms", "5000"],
  ];
}

function java({ servers, protocol, hasTls, mechanism, registries }: Target): (string | false | undefined)[] {
  const module = mechanism === "PLAIN" ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
  return [
    `bootstrap.servers=${servers.join(",")}`,
    protocol !== "PLAINTEXT" && `security.protocol=${protocol}`,
    hasTls && "ssl.truststore.type=PEM\nssl.truststore.location=ca.pem",
    mechanism && `sasl.mechanism=${mechanism}`,
    mechanism &&
      `sasl.jaas.config=org.apache.kafka.common.security.${module} required username="USER" password="PASSWORD";`,
    "request.timeout.ms=8000\nsocket.connection.setup.timeout.ms=3000",
    registries.length > 0 && `schema.registry.url=${registries.join(",")}`,
    registries.length > 0 && mechanism && "basic.auth.credentials.source=SASL_INHERIT",
    registries[0]?.startsWith("https") &&
      "schema.registry.ssl.truststore.type=PEM\nschema.registry.ssl.truststore.location=ca.pem",
  ];
}

const SETTINGS: Record<string, (target: Target) => (string | false | undefined)[]> = {
  java,
  librdkafka: (target) => librdkafka(target).map((pair) => pair.join("=")),
  python: (target) => ["CLUSTER = {", ...librdkafka(target).map(([name, value]) => `    "${name}": "${value}",`), "}"],
  javascript: ({ servers, hasTls, mechanism }) => [
    "const kafka = new Kafka({",
    `  brokers: ${JSON.stringify(servers)},`,
    hasTls && '  ssl: { ca: [fs.readFileSync("ca.pem", "utf8")] },',
    mechanism && `  sasl: { mechanism: "${mechanism.toLowerCase()}", username: "USER", password: "PASSWORD" },`,
    "  requestTimeout: 6500,",
    "});",
    "const producer = kafka.producer({ metadataMaxAge: 3000 });",
  ],
  chronik: ({ servers, hasTls, mechanism }) => [
    [
      `chronik profile set NAME --bootstrap ${servers.join(",")}`,
      hasTls && "--tls-ca ca.pem",
      mechanism && `--sasl-mechanism ${mechanism} --sasl-username USER --sasl-password-file PASSWORD_FILE`,
    ]
      .filter(Boolean)
      .join(" "),
  ],
};

export function ConnectPage({ tab }: { tab: string }): JSX.Element {
  return (
    <>
      <Header title="Connect" about="The settings that a client needs for this cluster" />
      <Tabs base={["connect"]} tabs={TABS} current={tab} />
      <Loaded query={useQuery("GET /connection", 30_000)}>
        {(connection) => <Settings connection={connection} client={tab} />}
      </Loaded>
    </>
  );
}

function Settings({ connection, client }: { connection: Connection; client: string }): JSX.Element {
  const { bootstrap_servers: servers, protocol, mechanisms, registry } = connection;
  const mechanism = PREFERRED_MECHANISMS.find((name) => mechanisms.includes(name));
  const registries = registry
    ? [...new Set(servers.map((server) => `${registry.scheme}://${server.replace(/\d+$/, String(registry.port))}`))]
    : [];
  const target = { servers, protocol, hasTls: protocol.endsWith("SSL"), mechanism, registries };
  const lines = (Object.hasOwn(SETTINGS, client) && SETTINGS[client]) || java;
  const text = lines(target).filter(Boolean).join("\n");
  return (
    <Section title="Settings" actions={<Copy label="Copy" text={() => text} />}>
      <pre>{text}</pre>
      <ul class="hints">
        {target.hasTls && (
          <li>
            <code>ca.pem</code> is the certificate of the cluster's CA, which its administrator has. Leave it out if a
            public CA has issued the nodes' certificates.
          </li>
        )}
        {mechanism && (
          <li>
            Give each application <a href={href(["security", "users"])}>a user</a> of its own, and{" "}
            <a href={href(["security", "acls"])}>the ACLs</a> of a producer or a consumer.
          </li>
        )}
        {protocol.startsWith("SASL") && !mechanism && (
          <li>Add the settings of {mechanisms.join(" or ")} for your identity provider.</li>
        )}
        {protocol === "SSL" && <li>Add a client certificate if the listener requires one.</li>}
        {registries.length > 0 && (
          <li>
            The schema registry is at <code>{registries.join(",")}</code>, with the same login.
          </li>
        )}
        <li>These are the addresses of the first listener. Clients must be able to reach each of them.</li>
      </ul>
    </Section>
  );
}
