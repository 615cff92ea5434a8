// An example value for a schema, from which the user starts when producing a record.

/** Nested types are filled in up to this depth, which also ends recursive types. */
const DEPTH_MAX = 5;
const SCALARS: Record<string, unknown> = { null: null, boolean: false, bool: false, string: "", bytes: "" };
const NUMBERS = /^(int|long|float|double|integer|number|[su]?(int|fixed)(32|64))$/;

const scalar = (type: string): unknown => (NUMBERS.test(type) ? 0 : Object.hasOwn(SCALARS, type) ? SCALARS[type] : {});
const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;

function avro(schema: unknown, depth: number): unknown {
  if (typeof schema === "string") return scalar(schema);
  if (Array.isArray(schema)) return schema.includes("null") ? null : avro(schema[0], depth);
  if (!isObject(schema) || depth > DEPTH_MAX) return null;
  if (Array.isArray(schema.symbols)) return schema.symbols[0];
  if (schema.type === "array") return [];
  if (!Array.isArray(schema.fields)) return avro(schema.type, depth);
  return Object.fromEntries(schema.fields.map((field) => [field.name, field.default ?? avro(field.type, depth + 1)]));
}

function jsonSchema(schema: unknown, depth: number): unknown {
  if (!isObject(schema) || depth > DEPTH_MAX) return null;
  if (schema.default !== undefined) return schema.default;
  if (Array.isArray(schema.enum)) return schema.enum[0];
  if (schema.type === "array") return [];
  if (!isObject(schema.properties)) return scalar(String([schema.type].flat()[0]));
  const properties = Object.entries(schema.properties);
  return Object.fromEntries(properties.map(([name, property]) => [name, jsonSchema(property, depth + 1)]));
}

/** The scalar and repeated fields of the first message. Protobuf lets the others be left out. */
function protobuf(text: string): unknown {
  const fields: [string, unknown][] = [];
  let depth = 0;
  for (const statement of text
    .replace(/\/\/.*|\/\*[\s\S]*?\*\//g, "")
    .replace(/^[\s\S]*?\bmessage\s/, "")
    .split(/(?<=[{};])/)) {
    const [, label, type = "", name] =
      /^\s*(repeated |optional |required )?\s*([\w.]+)\s+(\w+)\s*=/.exec(statement) ?? [];
    const value = label === "repeated " ? [] : scalar(type);
    if (name && depth === 1 && type !== "option" && (Array.isArray(value) || !isObject(value)))
      fields.push([name, value]);
    if (statement.endsWith("{")) depth += 1;
    if (statement.endsWith("}") && --depth === 0) break;
  }
  return Object.fromEntries(fields);
}

/** Indented JSON, or an empty text if the schema cannot be read. */
export function template(type: string, text: string): string {
  try {
    const value = type === "PROTOBUF" ? protobuf(text) : (type === "JSON" ? jsonSchema : avro)(JSON.parse(text), 0);
    return JSON.stringify(value, null, 2);
  } catch {
    return "";
  }
}
