// The schemas of findings, clients and events.

import { about, array, boolean, choice, integer, map, nullable, number, object, string } from "../schema";
import { maybeInteger, maybeString, nodes, unavailable } from "./common";

export const finding = object({
  code: string,
  severity: choice("problem", "warning", "note"),
  since_ms: maybeInteger,
  remedy: string,
  record: about("A partition of the first topic, and an offset.", nullable(array(integer))),
  subject: object({ type: string }, { name: string }),
  cause: string,
  clients: array(string),
  count: maybeInteger,
  topics: array(string),
  node: about("The node that reports it; null if it follows from the responses of all.", maybeInteger),
});

const amount = object({ total: integer, per_second: number });

export const clientUsage = object({
  items: array(
    object({
      principal: string,
      address: string,
      client_id: string,
      software: maybeString,
      connections: about("The open ones.", integer),
      closed_connections: integer,
      last_request_ms_ago: integer,
      requests: amount,
      writes: about("Bytes by topic.", map(amount)),
      reads: map(amount),
      refused: array(object({ api: string, error: string, count: integer })),
    }),
  ),
  left_out: integer,
  watched_ms: about("For how long all nodes remember their clients.", maybeInteger),
  only_own: about("True without Describe on the cluster.", boolean),
  unavailable,
});

export const events = object({
  items: array(
    object({ node: integer, at_ms: integer, level: string, kind: string, message: string, fields: map(string) }),
  ),
  incomplete: about("The kinds of which older events were dropped.", array(string)),
  hidden: about("The number of events that the user may not see.", integer),
  nodes,
  unavailable,
});
