// The parts that many routes' schemas share.

import { about, array, integer, nullable, object, type Schema, string } from "../schema";

export const maybeInteger = nullable(integer);
export const maybeString = nullable(string);
export const nodes = array(integer);
export const items = <T>(item: Schema<T>) => object({ items: array(item) });
export const unavailable = about(
  "The nodes that did not contribute to this response.",
  array(object({ node: integer, reason: string })),
);
