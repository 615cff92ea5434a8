// The produce requests, which are served beside /api/v1 and not below it.

import { about, array, choice, integer, nullable, object, type Schema, string } from "../schema";

const anyJson: Schema = {};
const failure = { error: about("The name of a Kafka error code, or one of Chronik's own.", string), message: string };
const position = { partition: integer, offset: nullable(integer) };
const proxyFailure = object({ error_code: integer, message: string });

const line = about(
  "One line. A key or value that is not a string is written as its JSON text.",
  object(
    {},
    {
      key: anyJson,
      key_base64: string,
      value: anyJson,
      value_base64: string,
      headers: about("An object, or a list of objects with key and value.", anyJson),
      partition: integer,
      timestamp: about("Milliseconds since 1970, or RFC 3339.", anyJson),
    },
  ),
);

const v2Request = object(
  { records: array(object({}, { key: anyJson, value: anyJson, partition: integer })) },
  { key_schema: string, key_schema_id: integer, value_schema: string, value_schema_id: integer },
);
const v2Response = object({
  offsets: array(
    object({
      partition: nullable(integer),
      offset: nullable(integer),
      error_code: about("2 if another attempt may succeed, and otherwise 1.", nullable(integer)),
      error: nullable(string),
    }),
  ),
  key_schema_id: nullable(integer),
  value_schema_id: nullable(integer),
});
const v2Bodies = Object.fromEntries(
  ["binary", "json", "avro", "jsonschema", "protobuf"].map((format) => [
    `application/vnd.kafka.${format}.v2+json`,
    { schema: v2Request },
  ]),
);
const v2Responses = { "application/vnd.kafka.v2+json": { schema: v2Response } };

const v3Format = choice("BINARY", "JSON", "STRING", "AVRO", "JSONSCHEMA", "PROTOBUF");
const v3Schema = { subject: string, schema_id: integer, schema_version: integer };
const v3Part = object({}, { type: v3Format, data: anyJson, schema: string, ...v3Schema });
const v3Request = about(
  "One record. The body may have several of these objects in a row.",
  object(
    {},
    {
      partition_id: integer,
      headers: array(object({ name: string }, { value: about("Base64.", nullable(string)) })),
      key: v3Part,
      value: v3Part,
      timestamp: about("RFC 3339.", string),
    },
  ),
);
const v3Written = object({ type: v3Format, size: nullable(integer) }, v3Schema);
const v3Response = about(
  "One of these objects for each record.",
  object(
    { error_code: about("200 if the record is written.", integer) },
    {
      message: string,
      cluster_id: string,
      topic_name: string,
      partition_id: integer,
      offset: nullable(integer),
      timestamp: string,
      key: v3Written,
      value: v3Written,
    },
  ),
);

const json = (schema: Schema) => ({ "application/json": { schema } });
const inPath = (name: string, schema: Schema = string) => ({ name, in: "path", required: true, schema });
const inQuery = (name: string, description: string, schema: Schema) => ({ name, in: "query", description, schema });

function post(summary: string, parameters: object[], body: object, success: object, error: Schema): object {
  const responses = {
    200: { description: "The records are durable", content: success },
    default: { description: "Failure", content: json(error) },
  };
  return {
    servers: [{ url: "/" }],
    post: { summary, parameters, requestBody: { required: true, content: body }, responses },
  };
}

const records = about("Of JSON lines: each line's result.", array(object({}, { ...position, ...failure })));

/**
 * The OpenAPI path items. A document cannot have one path twice, and the console has `/topics/{topic}` too, so the first
 * one ends with a slash.
 */
export const producePaths: Record<string, object> = {
  "/topics/{topic}/": post(
    "Write one record, JSON lines, or the records of a REST Proxy v2 request; the last slash is optional",
    [
      inPath("topic"),
      inQuery("key", "The key of a single record.", string),
      inQuery("partition", "The partition of a single record.", integer),
      inQuery("header", "A header of a single record, as NAME=VALUE.", array(string)),
      inQuery("partitioner", "By default, that of the topic's newest keys.", choice("java", "librdkafka", "sarama")),
    ],
    {
      "*/*": { schema: about("The value. If the topic has a schema, it is JSON and is encoded with that.", anyJson) },
      "application/octet-stream": { schema: about("The value, which is never encoded.", anyJson) },
      "application/x-ndjson": { schema: line },
      ...v2Bodies,
    },
    { ...json(object({}, { ...position, records })), ...v2Responses },
    object({ message: string }, { error: string, error_code: integer, records }),
  ),
  "/topics/{topic}/partitions/{partition}": post(
    "Write to one partition, as in REST Proxy v2",
    [inPath("topic"), inPath("partition", integer)],
    v2Bodies,
    v2Responses,
    proxyFailure,
  ),
  "/v3/clusters/{cluster}/topics/{topic}/records": post(
    "Write records, as in REST Proxy v3; also served below /kafka",
    [inPath("cluster"), inPath("topic")],
    json(v3Request),
    json(v3Response),
    proxyFailure,
  ),
};
