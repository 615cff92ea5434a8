// The page and its state are in the URL's fragment, so that every view has a link.

import { useEffect, useState } from "preact/hooks";

export interface Location {
  path: string[];
  query: URLSearchParams;
}

type Parameters = Record<string, string | number | undefined>;

function current(): Location {
  const [path = "", query] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/s);
  const decode = (part: string): string => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  };
  return { path: path.split("/").map(decode), query: new URLSearchParams(query) };
}

export function useLocation(): Location {
  const [, update] = useState(0);
  useEffect(() => {
    const changed = (): void => update((count) => count + 1);
    addEventListener("hashchange", changed);
    return () => removeEventListener("hashchange", changed);
  }, []);
  return current();
}

export function href(path: string[], parameters: Parameters = {}): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value !== undefined && value !== "") query.set(name, String(value));
  }
  return `#/${path.map(encodeURIComponent).join("/")}${query.size > 0 ? `?${query}` : ""}`;
}

/** Changes parameters of the current page, without a new entry in the history. */
export function setParameters(changes: Parameters): void {
  const { path, query } = current();
  history.replaceState(null, "", href(path, { ...Object.fromEntries(query), ...changes }));
  dispatchEvent(new Event("hashchange"));
}

export function useParameter(name: string): [string, (value: string) => void] {
  return [useLocation().query.get(name) ?? "", (value) => setParameters({ [name]: value })];
}

export const topicHref = (topic: string, tab = "records", parameters?: Parameters): string =>
  href(["topics", topic, tab], parameters);
export const subjectHref = (subject: string, tab = "versions", parameters?: Parameters): string =>
  href(["schemas", subject, tab], parameters);
export const groupHref = (group: string): string => href(["groups", group]);
/** `name` is a setting, finding, event or metric in that section of the page. */
export const manualHref = (page: string, anchor = "", name?: string): string =>
  href(["manual", page, anchor], { name });
