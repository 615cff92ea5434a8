// The routes about alerts, the security check, and how clients connect.

import { about, array, boolean, choice, integer, nullable, object, string } from "../schema";
import { maybeString, nodes, unavailable } from "./common";
import { finding } from "./diagnostics";

const deliveries = object({
  items: array(object({ node: integer, setting: string, error: maybeString })),
  unavailable,
});

export const operationRoutes = {
  "GET /connection": {
    summary: "The addresses and the security of the first Kafka listener",
    response: object({
      bootstrap_servers: array(string),
      protocol: string,
      mechanisms: array(string),
      registry: nullable(object({ scheme: string, port: integer })),
    }),
  },
  "GET /alerts": {
    summary: "All findings with the state of their alerts, and the mutes",
    response: object({
      items: array(object({ finding, alert: choice("none", "sent", "muted", "held", "off", "pending") })),
      mutes: array(object({ code: string, subject: maybeString, set_ms: integer, until_ms: integer })),
      nodes_with_url: nodes,
      nodes_without_url: nodes,
      unavailable,
    }),
  },
  "POST /alerts/test": {
    summary: "Have every node send a test message and a heartbeat",
    change: true,
    response: deliveries,
  },
  "PUT /alerts/mutes": {
    summary: "Set or end a mute; * in the code and the subject stands for any text",
    change: true,
    body: object({ code: string, duration_ms: about("0 ends the mute.", integer) }, { subject: maybeString }),
    response: deliveries,
  },
  "POST /acls/preset": {
    summary: "Create the ACLs that a client or a role needs",
    change: true,
    body: object(
      {
        principal: string,
        preset: choice("producer", "consumer", "producer-and-consumer", "viewer", "editor", "admin"),
      },
      { topic: string, group: string, transactional_id: string, prefixed: boolean },
    ),
    response: object({ added: integer }),
  },
  "GET /security-check": {
    summary: "The weaknesses, entry points and certificates of all nodes",
    response: object({
      findings: array(object({ code: string, message: string, nodes })),
      entry_points: array(
        object({ node: integer, kind: string, name: string, address: string, tls: boolean, requires: string }),
      ),
      certificates: array(
        object({ node: integer, listener: string, store: string, subject: string, expiry_ms: integer }),
      ),
    }),
  },
} as const;
