// JSON Schemas that carry their TypeScript type, so that the pages and the OpenAPI description agree.

export interface Schema<T = unknown> {
  readonly type?: string | string[];
  readonly enum?: readonly unknown[];
  readonly items?: Schema;
  readonly properties?: Record<string, Schema>;
  readonly additionalProperties?: Schema | false;
  readonly required?: string[];
  readonly description?: string;
  /** Never present: it only holds the type. */
  readonly value?: T;
}

export type Type<S> = S extends Schema<infer T> ? T : never;
type Fields = Record<string, Schema>;
type Types<F extends Fields> = { [K in keyof F]: Type<F[K]> };

export const string: Schema<string> = { type: "string" };
export const integer: Schema<number> = { type: "integer" };
export const number: Schema<number> = { type: "number" };
export const boolean: Schema<boolean> = { type: "boolean" };

export function choice<const T extends string>(...values: T[]): Schema<T> {
  return { type: "string", enum: values };
}

export function nullable<T>(schema: Schema<T>): Schema<T | null> {
  const values = schema.enum && { enum: [...schema.enum, null] };
  return { ...schema, ...values, type: [String(schema.type), "null"] };
}

export function array<T>(items: Schema<T>): Schema<T[]> {
  return { type: "array", items };
}

export function map<T>(values: Schema<T>): Schema<Record<string, T>> {
  return { type: "object", additionalProperties: values };
}

export function object<R extends Fields, O extends Fields = Record<never, Schema>>(
  required: R,
  optional?: O,
): Schema<Types<R> & Partial<Types<O>>> {
  return { type: "object", properties: { ...required, ...optional }, required: Object.keys(required) };
}

export function about<T>(description: string, schema: Schema<T>): Schema<T> {
  return { ...schema, description };
}
