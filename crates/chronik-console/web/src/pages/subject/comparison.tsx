// Two versions side by side. Long runs of equal lines are folded.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { useQuery } from "../../api";
import { counted } from "../../format";
import type { Response } from "../../openapi";
import { useParameter } from "../../route";
import { Empty, Loaded, Notice } from "../../ui/basics";
import type { Subject } from "../subject";
import { Problems } from "./problems";
import { allVersions, VersionField } from "./versions";

type Row = Response<"GET /subject/comparison">["rows"][number];

/** The equal lines that are shown around a change, in schemas with more than `UNFOLDED_MAX` lines. */
const CONTEXT = 6;
const UNFOLDED_MAX = 60;
const PAGE = 1000;

export function Comparison({ subject }: { subject: Subject }): JSX.Element {
  const all = allVersions(subject);
  const [[left], [right]] = [useParameter("from"), useParameter("to")];
  const to = Number(right) || (subject.versions.at(-1) ?? all[0] ?? 1);
  const from = Number(left) || (all.find((version) => version < to) ?? to);
  if (all.length < 2) {
    return (
      <div class="card">
        <Empty title="This subject has only one version" />
      </div>
    );
  }
  return (
    <>
      <div class="toolbar">
        <VersionField label="From version" parameter="from" value={from} />
        <VersionField label="To version" parameter="to" value={to} />
      </div>
      <Pair key={`${from}:${to}`} subject={subject} from={from} to={to} />
    </>
  );
}

function Pair({ subject, from, to }: { subject: Subject; from: number; to: number }): JSX.Element {
  const query = useQuery("GET /subject/comparison", 60_000, { name: subject.name, options: { from, to } });
  const level = subject.compatibility ? ` at the level ${subject.compatibility}` : "";
  return (
    <Loaded query={query}>
      {({ rows, problems, left_out }) => (
        <>
          {left_out === 0 && !rows.some((row) => row.changed) ? (
            <Notice tone="plain">The two versions have the same text.</Notice>
          ) : problems?.length ? (
            <Problems title={`Version ${to} is not compatible with version ${from}${level}.`} problems={problems} />
          ) : (
            problems &&
            subject.compatibility !== "NONE" && (
              <Notice tone="good">
                Version {to} is compatible with version {from}
                {level}.
              </Notice>
            )
          )}
          <Lines rows={rows} from={from} to={to} />
        </>
      )}
    </Loaded>
  );
}

/** The rows, with the number of equal ones in place of each long run. */
function fold(rows: Row[]): (Row | number)[] {
  const folded: (Row | number)[] = [];
  rows.forEach((row, index) => {
    const last = folded.at(-1);
    if (rows.slice(Math.max(0, index - CONTEXT), index + CONTEXT + 1).some((near) => near.changed)) folded.push(row);
    else if (typeof last === "number") folded[folded.length - 1] = last + 1;
    else folded.push(1);
  });
  return folded;
}

function Lines({ rows, from, to }: { rows: Row[]; from: number; to: number }): JSX.Element {
  const [isUnfolded, setUnfolded] = useState(rows.length <= UNFOLDED_MAX);
  const [limit, setLimit] = useState(PAGE);
  const shown = isUnfolded ? rows : fold(rows);
  // The signs say what the colours say.
  const side = (line: Row["left"], sign: string | false, tone: string): JSX.Element => (
    <>
      <td class="number muted">{line?.number}</td>
      <td class={line && sign ? tone : undefined} data-sign={(line && sign) || " "}>
        {line?.text}
      </td>
    </>
  );
  return (
    <div class="card scroll">
      <table class="comparison">
        <colgroup>
          <col />
          <col />
          <col />
          <col />
        </colgroup>
        <thead>
          <tr>
            <th colSpan={2}>Version {from}</th>
            <th colSpan={2}>Version {to}</th>
          </tr>
        </thead>
        <tbody>
          {shown.slice(0, limit).map((row, index) =>
            typeof row === "number" ? (
              <tr key={index} class="folded">
                <td colSpan={4}>
                  <button type="button" class="link" onClick={() => setUnfolded(true)}>
                    {counted(row, "unchanged line")}
                  </button>
                </td>
              </tr>
            ) : (
              <tr key={index}>
                {side(row.left, row.changed && "−", "bad")}
                {side(row.right, row.changed && "+", "good")}
              </tr>
            ),
          )}
        </tbody>
      </table>
      {shown.length > limit && (
        <div class="more">
          <button type="button" onClick={() => setLimit(limit * 4)}>
            Show more
          </button>
        </div>
      )}
    </div>
  );
}
