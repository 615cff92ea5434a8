// The table of records. A row opens to show the whole record.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { asError } from "../../api";
import { count, dateTime } from "../../format";
import { topicHref } from "../../route";
import { Icon, Message, Notice } from "../../ui/basics";
import { Content, Preview } from "./content";
import { type KafkaRecord, readWhole } from "./scan";

interface Props {
  topic: string;
  records: KafkaRecord[];
  search: string;
  /** The offset of a record that is open at first. */
  opened?: number;
  onOpen: () => void;
}

export function RecordList(props: Props): JSX.Element {
  return (
    <table class="records">
      <thead>
        <tr>
          <th>Time</th>
          <th class="number">Partition</th>
          <th class="number">Offset</th>
          <th>Key</th>
          <th>Value</th>
        </tr>
      </thead>
      <tbody>
        {props.records.map((record) => (
          <Row key={`${record.partition}:${record.offset}`} {...props} record={record} />
        ))}
      </tbody>
    </table>
  );
}

function Row({ topic, record, search, opened, onOpen }: Props & { record: KafkaRecord }): JSX.Element {
  const [isOpen, setOpen] = useState(record.offset === opened);
  const toggle = (): void => {
    setOpen(!isOpen);
    onOpen();
  };
  return (
    <>
      <tr class="record" onClick={toggle}>
        <td>
          <button type="button" aria-expanded={isOpen}>
            <Icon name="chevron" /> {dateTime(record.timestamp_ms)}
          </button>
        </td>
        <td class="number">{record.partition}</td>
        <td class="number">{count(record.offset)}</td>
        <td>
          <Preview bytes={record.key} search={search} />
        </td>
        <td>
          <Preview bytes={record.value} search={search} />
        </td>
      </tr>
      {isOpen && (
        <tr class="detail">
          <td colSpan={5}>
            <Detail topic={topic} preview={record} />
          </td>
        </tr>
      )}
    </>
  );
}

function Detail({ topic, preview }: { topic: string; preview: KafkaRecord }): JSX.Element {
  const [record, setRecord] = useState(preview);
  const [error, setError] = useState<string>();
  useEffect(() => {
    if (!preview.truncated) return;
    readWhole(topic, preview).then(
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
          <Content label="Value" bytes={record.value} />
        ) : (
          <p class="muted">The value is null: in a compacted topic, a tombstone.</p>
        )}
        <div>
          {record.key && <Content label="Key" bytes={record.key} />}
          {record.headers.length > 0 && (
            <div>
              <h3>Headers</h3>
              <dl>
                {record.headers.map(({ key, value }, index) => (
                  <div key={index}>
                    <dt>{key.text ?? <Preview bytes={key} />}</dt>
                    <dd>{value?.text || <Preview bytes={value} />}</dd>
                  </div>
                ))}
              </dl>
            </div>
          )}
          <a href={topicHref(topic, "records", { from: "offset", partition: record.partition, offset: record.offset })}>
            Link to this record
          </a>
        </div>
      </div>
    </>
  );
}
