// The table of records. A row opens to show the whole record.

import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { asError } from "../../api";
import { count, MISSING, rfc3339, sentence, sum } from "../../format";
import { topicHref } from "../../route";
import { Badge, Icon, Message, Notice } from "../../ui/basics";
import { Copy } from "../../ui/clipboard";
import { Time, TimeText } from "../../ui/time";
import { Content, Preview, previewText } from "./content";
import { lineOf } from "./export";
import { type KafkaRecord, type Request, readWhole, type Scan } from "./scan";
import { SendButton } from "./send";

/** The width of the cells' font and padding, and the least that the value gets, in pixels. */
const [CHARACTER, PADDING, VALUE_MIN] = [7.6, 16, 300];
const TIME = 220;
const TRANSACTIONS = {
  committed: "Its transaction was committed.",
  aborted: "Its transaction was aborted: read_committed consumers skip it.",
  open: "Its transaction is still open: read_committed consumers wait for it.",
  pending: "Its transaction is open, or follows an open one: read_committed consumers have not received it.",
};

interface Props {
  topic: string;
  request: Request;
  scan: Scan;
  /** The offset of a record that is open at first. */
  opened?: number;
  onOpen: () => void;
  onSend: (record: KafkaRecord) => void;
}

export function RecordList(props: Props): JSX.Element {
  const { records, columns } = props.scan;
  // Each column is as wide as its content, up to a limit, and the value gets the rest.
  const column = (label: string, max: number, text: (record: KafkaRecord) => string, kind?: string) => {
    const longest = records.reduce((most, record) => Math.max(most, text(record).length), label.length + 1);
    return { label, kind, width: Math.ceil(Math.min(longest, max) * CHARACTER) + PADDING };
  };
  const sized = [
    column("Part.", 8, (record) => String(record.partition), "number"),
    column("Offset", 26, (record) => count(record.offset), "number"),
    column("Key", innerWidth >= 1600 ? 36 : 22, ({ key }) => (key ? previewText(key) : "null")),
    ...columns.map((name, index) => column(name, 24, ({ fields }) => fields[index] ?? "")),
  ];
  return (
    <table class="records" style={{ "--width": `${TIME + sum(sized, (of) => of.width) + VALUE_MIN}px` }}>
      <thead>
        <tr>
          <th style={{ width: `${TIME}px` }}>Time</th>
          {sized.map(({ label, kind, width }, index) => (
            <th key={index} class={kind} style={{ width: `${width}px` }} title={index === 0 ? "Partition" : label}>
              {label}
            </th>
          ))}
          <th>Value</th>
        </tr>
      </thead>
      <tbody>
        {records.map((record) => (
          <Row key={`${record.partition}:${record.offset}`} {...props} record={record} />
        ))}
      </tbody>
    </table>
  );
}

function Row(props: Props & { record: KafkaRecord }): JSX.Element {
  const { record, request, scan, opened, onOpen } = props;
  const { key, transaction } = record;
  const [isOpen, setOpen] = useState(record.offset === opened);
  const toggle = (event: Event): void => {
    // Selecting text, to search for it, ends with a click.
    if (
      !(event.target as Element).closest("button") &&
      getSelection()?.toString() &&
      (event.currentTarget as Element).contains(getSelection()?.anchorNode ?? null)
    )
      return;
    setOpen(!isOpen);
    onOpen();
  };
  // A tail renders the list every second, and most of its rows are the same.
  const cells = useMemo(
    () => (
      <>
        <td>
          <button type="button" aria-expanded={isOpen} title={rfc3339(record.timestamp_ms)}>
            <Icon name="chevron" /> <TimeText ms={record.timestamp_ms} />
          </button>
        </td>
        <td class="number" data-label="Partition">
          {record.partition}
        </td>
        <td class="number" data-label="Offset">
          {count(record.offset)}
        </td>
        <td class="data key" data-label="Key" title={key ? previewText(key).slice(0, 200) : undefined}>
          <Preview bytes={key} search={request.search} />
        </td>
        {record.fields.map((text, index) => (
          <td
            key={index}
            class="data chosen"
            data-label={scan.columns[index]}
            title={text ?? "The record has no such field"}
          >
            {text ?? <span class="muted">{MISSING}</span>}
          </td>
        ))}
        <td class="data value">
          {transaction && transaction !== "committed" && (
            <span title={TRANSACTIONS[transaction]}>
              <Badge tone={transaction === "aborted" ? "bad" : "warn"}>{transaction}</Badge>{" "}
            </span>
          )}
          {record.value?.undecoded && (
            <span title={sentence(record.value.undecoded)}>
              <Badge tone="warn">not decoded</Badge>{" "}
            </span>
          )}
          <Preview bytes={record.value} search={request.search} />
        </td>
      </>
    ),
    [record, isOpen, request.search],
  );
  return (
    <>
      <tr class={transaction === "aborted" ? "record aborted" : "record"} onClick={toggle}>
        {cells}
      </tr>
      {isOpen && (
        <tr class="detail">
          <td colSpan={5 + record.fields.length}>
            <Detail {...props} />
          </td>
        </tr>
      )}
    </>
  );
}

function Detail({ topic, request, record: preview, onSend }: Props & { record: KafkaRecord }): JSX.Element {
  const [record, setRecord] = useState(preview);
  const [error, setError] = useState<string>();
  useEffect(() => {
    if (!preview.truncated) return;
    readWhole(topic, request, preview).then(
      (whole) => (whole ? setRecord(whole) : setError("the record has been deleted")),
      (thrown) => setError(asError(thrown).message),
    );
  }, []);
  return (
    <>
      {record.truncated && (
        <Notice tone={error ? "warn" : "plain"}>
          This is only the beginning of the record. {error ? <Message text={error} /> : "Loading the rest."}
        </Notice>
      )}
      <div class="parts">
        {record.value ? (
          <Content label="Value" bytes={record.value} isWhole={!record.truncated} />
        ) : (
          <p class="muted">The value is null: in a compacted topic, a tombstone.</p>
        )}
        <div>
          {record.key && <Content label="Key" bytes={record.key} isWhole={!record.truncated} />}
          {record.headers.length > 0 && (
            <div>
              <h3>Headers</h3>
              <dl>
                {record.headers.map(({ key, value }, index) => (
                  <div key={index}>
                    <dt>{key.text ?? <Preview bytes={key} />}</dt>
                    <dd>{(value?.format === "text" && value.text) || <Preview bytes={value} />}</dd>
                  </div>
                ))}
              </dl>
            </div>
          )}
          <p class="muted">
            <Time ms={record.timestamp_ms} precise />
            {preview.transaction && `. ${TRANSACTIONS[preview.transaction]}`}
          </p>
          <div class="toolbar">
            <Copy label="Copy record" title="As a line for chronik produce --json" text={() => lineOf(topic, record)} />
            <SendButton label="Send record" onClick={() => onSend(preview)} />
            <a
              href={topicHref(topic, "records", { from: "offset", partition: record.partition, offset: record.offset })}
            >
              Link to this record
            </a>
          </div>
        </div>
      </div>
    </>
  );
}
