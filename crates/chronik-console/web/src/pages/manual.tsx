// The manual of this version, and its search.

import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { useQuery } from "../api";
import { manualHref, useParameter } from "../route";
import { Empty, Filter, Header, Loaded } from "../ui/basics";

/** The manual changes only when the node is upgraded. */
const RELOAD_MS = 3_600_000;

export function ManualPage({ page, anchor }: { page: string; anchor: string }): JSX.Element {
  const [words] = useParameter("q");
  return (
    <>
      <Header title="Manual" parent={page === "index" && !words ? undefined : ["All pages", "manual"]} />
      <Filter label="Search the manual" />
      {words.trim() ? <Results words={words} /> : <Page page={page} anchor={anchor} />}
    </>
  );
}

function Page({ page, anchor }: { page: string; anchor: string }): JSX.Element {
  const query = useQuery("GET /manual", RELOAD_MS, { name: page });
  const [name] = useParameter("name");
  const article = useRef<HTMLElement>(null);
  useEffect(() => {
    const place = article.current && findPlace(article.current, anchor, name);
    if (place) place.scrollIntoView();
    else scrollTo(0, 0);
    place?.classList.add("linked");
    return () => place?.classList.remove("linked");
  }, [query.data?.html, anchor, name]);
  return (
    <Loaded query={query}>
      {({ html }) => <article ref={article} class="card manual" dangerouslySetInnerHTML={{ __html: html }} />}
    </Loaded>
  );
}

/** Returns the heading of `anchor`, or the list item after it that is about `name`. */
function findPlace(article: HTMLElement, anchor: string, name: string): Element | undefined {
  const all = [...article.querySelectorAll("[id], li > code")];
  const start = all.findIndex((element) => anchor !== "" && element.id === anchor);
  if (name === "") return all[start];
  const named = all.slice(start + 1).filter((element) => element.textContent?.split("{")[0] === name);
  const code = named.find((element) => element.previousSibling === null) ?? named.at(-1);
  return code?.parentElement ?? all[start];
}

function Results({ words }: { words: string }): JSX.Element {
  const query = useQuery("GET /manual/search", RELOAD_MS, { options: { q: words } });
  return (
    <Loaded query={query}>
      {({ items }) =>
        items.length === 0 ? (
          <Empty title="The manual has nothing on these words" />
        ) : (
          items.map(({ page, title, heading, anchor, name, html }) => (
            <article key={`${page}/${anchor}/${name}`} class="card manual result">
              <h2>
                <a href={manualHref(page, anchor, name ?? undefined)}>{heading.replaceAll("`", "")}</a>{" "}
                {heading !== title && <small>{title}</small>}
              </h2>
              <div dangerouslySetInnerHTML={{ __html: html }} />
            </article>
          ))
        )
      }
    </Loaded>
  );
}
