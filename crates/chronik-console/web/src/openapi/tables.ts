// The schema of the state of Iceberg tables.

import { about, array, boolean, choice, integer, object, string } from "../schema";
import { maybeInteger, maybeString } from "./common";

export const tables = object({
  url: about("The nodes' chronik.table.url.", maybeString),
  has_registry: about("Without one, rows have no typed columns.", boolean),
  tables: array(
    object({
      topic: string,
      state: choice("current", "starting", "behind", "waiting", "failing", "stopped", "unknown"),
      writer: maybeInteger,
      interval_ms: integer,
      rows: maybeInteger,
      bad_rows: about("Those that were written with a kafka_error.", maybeInteger),
      lag_offsets: maybeInteger,
      lag_ms: about("The table has every record that was committed longer ago.", maybeInteger),
      committed_ms: maybeInteger,
      error: maybeString,
      upkeep_error: about("Of a merge, a removal of expired rows or a sweep.", maybeString),
      gaps: array(object({ partition: integer, from: integer, to: integer, found_ms: integer, text: string })),
      second_columns: array(object({ name: string, first_column: string, text: string })),
      erased_until_ms: about("When the old files with erased rows expire; null once they are deleted.", maybeInteger),
    }),
  ),
  silent_nodes: array(integer),
  problems: array(string),
  warnings: array(string),
});

export const tableColumns = object({
  location: string,
  items: array(
    object({
      name: about("With the columns around it, separated by dots.", string),
      type: string,
      field: about("The name in a schema, if that differs.", maybeString),
      first_column: about("An earlier column that has the same field in other rows.", maybeString),
    }),
  ),
});
