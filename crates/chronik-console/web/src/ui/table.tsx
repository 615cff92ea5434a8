// A table that sorts and filters all rows, and renders only the first ones.

import type { ComponentChildren, JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { count, MISSING } from "../format";
import { useParameter } from "../route";
import { Empty } from "./basics";

const PAGE = 100;
const collator = new Intl.Collator("en", { numeric: true });

export interface Column<T> {
  label: string;
  /** What the column is sorted by, and shows unless it has a `cell`. */
  value?: (row: T) => string | number | null;
  cell?: (row: T) => ComponentChildren;
  /** `number` aligns right and sorts the largest first; `wide` takes the spare width and wraps; `text` only wraps. */
  kind?: "number" | "wide" | "text";
}

interface Props<T> {
  rows: T[];
  columns: Column<T>[];
  empty: ComponentChildren;
  /** Identifies a row whose cells have state. */
  rowKey?: (row: T) => string;
  /** The text that the page's filter searches. */
  text?: (row: T) => string;
  /** The URL parameter of the order, where a page has several tables. */
  id?: string;
  /** The number of rows that are shown at first. */
  page?: number;
}

export function Table<T>({ rows, columns, empty, rowKey, text, id = "sort", page = PAGE }: Props<T>): JSX.Element {
  const [order, setOrder] = useParameter(id);
  const [filter] = useParameter("q");
  const [shown, setShown] = useState(page);
  const arranged = useMemo(() => {
    const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
    const kept = rows.filter((row) => !text || words.every((word) => text(row).toLowerCase().includes(word)));
    const value = columns.find((column) => column.label === order.replace(/^-/, ""))?.value;
    if (!value) return kept;
    const sign = order.startsWith("-") ? -1 : 1;
    return kept.sort((one, other) => {
      const [a, b] = [value(one) ?? -1, value(other) ?? -1];
      return sign * (typeof a === "number" && typeof b === "number" ? a - b : collator.compare(String(a), String(b)));
    });
  }, [rows, filter, order]);
  if (arranged.length === 0) {
    return <div class="card">{rows.length === 0 ? empty : <Empty title="Nothing matches the filter" />}</div>;
  }
  const heading = (column: Column<T>): JSX.Element => {
    const [up, down] = [column.label, `-${column.label}`];
    const next = order === up ? down : order === down ? up : column.kind === "number" ? down : up;
    return (
      <th
        key={column.label}
        class={column.kind}
        aria-sort={order === up ? "ascending" : order === down ? "descending" : undefined}
      >
        {column.value ? (
          <button type="button" onClick={() => setOrder(next)}>
            {column.label}
          </button>
        ) : (
          column.label
        )}
      </th>
    );
  };
  const cell = (column: Column<T>, row: T): ComponentChildren => {
    if (column.cell) return column.cell(row);
    const value = column.value?.(row);
    return typeof value === "number" ? count(value) : value || MISSING;
  };
  return (
    <div class="card scroll">
      <table class="rows">
        <thead>
          <tr>{columns.map(heading)}</tr>
        </thead>
        <tbody>
          {arranged.slice(0, shown).map((row, index) => (
            <tr key={rowKey?.(row) ?? index}>
              {columns.map((column) => (
                <td key={column.label} class={column.kind} data-label={column.label}>
                  {cell(column, row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {arranged.length > shown && (
        <div class="more">
          {count(shown)} of {count(arranged.length)}
          <button type="button" onClick={() => setShown(shown * 2)}>
            Show more
          </button>
        </div>
      )}
    </div>
  );
}
