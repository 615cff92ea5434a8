// What a schema breaks: each field with its rule.

import type { JSX } from "preact";
import { sentence } from "../../format";
import type { Response } from "../../openapi";
import { Notice } from "../../ui/basics";

export function Problems({
  title,
  problems,
}: {
  title: string;
  problems: Response<"POST /subject/check">["problems"];
}): JSX.Element {
  return (
    <Notice tone="bad">
      <strong>{title}</strong>
      <ul class="problems">
        {problems.map(({ rule, field, direction, message }, index) => (
          <li key={index}>
            {field && (
              <>
                <code class="at">{field}</code>{" "}
              </>
            )}
            {sentence(message)}
            {rule && (
              <small>
                <code>{rule}</code> {direction && `· ${sentence(direction)}`}
              </small>
            )}
          </li>
        ))}
      </ul>
    </Notice>
  );
}
