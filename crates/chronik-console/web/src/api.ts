// Requests to /api/v1, and the hook that keeps a page's data current.

import { useEffect, useState } from "preact/hooks";
import type { Body, Response, RouteName } from "./openapi";

// Unlike a cookie, this storage is not shared with other ports of the host.
const TOKEN = "chronik.session";
const ENDED = "chronik.session-ended";
const RETRY_MS = 3000;
export const LOGGED_OUT = "chronik.logged-out";

export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

interface Target {
  topic?: string;
  name?: string;
  node?: string;
  /** The route's further query parameters. */
  options?: Record<string, string | number | boolean | undefined>;
}

interface Options<R extends RouteName> extends Target {
  body?: Body<R>;
  signal?: AbortSignal;
  /** Replaces the session's token; empty sends no header. */
  authorization?: string;
}

export async function call<R extends RouteName>(route: R, options: Options<R> = {}): Promise<Response<R>> {
  const [method, pattern = ""] = route.split(" ");
  const query = new URLSearchParams();
  if (options.name !== undefined) query.set("name", options.name);
  if (options.node !== undefined) query.set("node", options.node);
  if (options.topic !== undefined && !pattern.includes("{topic}")) query.set("topic", options.topic);
  for (const [name, value] of Object.entries(options.options ?? {})) {
    if (value !== undefined && value !== "") query.set(name, String(value));
  }
  const path = pattern.replace("{topic}", encodeURIComponent(options.topic ?? ""));
  const token = localStorage.getItem(TOKEN);
  const authorization = options.authorization ?? (token && `Session ${token}`);
  let response: globalThis.Response;
  let text: string;
  try {
    response = await fetch(`api/v1${path}${query.size > 0 ? `?${query}` : ""}`, {
      method,
      headers: { "content-type": "application/json", ...(authorization && { authorization }) },
      body: options.body && JSON.stringify(options.body),
      signal: options.signal,
    });
    text = await response.text();
  } catch {
    throw new ApiError(
      0,
      "UNREACHABLE",
      "the node that serves this console does not respond; every node has a console",
    );
  }
  if (response.ok) return JSON.parse(text);
  const isJson = response.headers.get("content-type") === "application/json";
  const failure = isJson ? JSON.parse(text) : { error: "HTTP", message: `HTTP status ${response.status}` };
  if (response.status === 401 && options.authorization === undefined) {
    if (localStorage.getItem(TOKEN)) sessionStorage.setItem(ENDED, "true");
    endSession();
  }
  throw new ApiError(response.status, failure.error, failure.message);
}

export async function logIn(authorization: string): Promise<void> {
  const { token } = await call("POST /session", { authorization });
  keepSession(token);
}

export function keepSession(token: string): void {
  localStorage.setItem(TOKEN, token);
  sessionStorage.removeItem(ENDED);
}

/** Whether the latest session has ended without a logout. */
export const hasSessionEnded = (): boolean => sessionStorage.getItem(ENDED) !== null;

/** After a failure the token stays, because other nodes may still accept it and the logout must be repeated. */
export async function logOut(): Promise<void> {
  await call("DELETE /session");
  endSession();
}

function endSession(): void {
  localStorage.removeItem(TOKEN);
  dispatchEvent(new Event(LOGGED_OUT));
}

export function asError(error: unknown): ApiError {
  return error instanceof ApiError
    ? error
    : new ApiError(0, "ERROR", error instanceof Error ? error.message : String(error));
}

/** Waits, and then waits until the tab is visible: a hidden console costs the node nothing. */
export async function pause(ms: number): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

export interface Query<T> {
  data?: T;
  error?: ApiError;
  reload: () => void;
}

/** Loads a route and repeats that. Slow responses make the pauses longer. */
export function useQuery<R extends RouteName>(
  route: R,
  intervalMs: number,
  target: Options<R> = {},
): Query<Response<R>> {
  const key = JSON.stringify([route, target]);
  const [state, setState] = useState<{ key: string; data?: Response<R>; error?: ApiError }>({ key });
  const [reloads, setReloads] = useState(0);
  useEffect(() => {
    const stop = new AbortController();
    (async () => {
      while (!stop.signal.aborted) {
        const began = performance.now();
        let pauseMs = intervalMs;
        try {
          setState({ key, data: await call(route, { ...target, signal: stop.signal }) });
        } catch (thrown) {
          if (stop.signal.aborted) return;
          const error = asError(thrown);
          const isFinal = error.status >= 400 && error.status < 500;
          setState((old) => ({ key, error, data: old.key === key && !isFinal ? old.data : undefined }));
          // Each repetition of a denied request would be a line in the audit log.
          if (isFinal) return;
          pauseMs = Math.min(intervalMs, RETRY_MS);
        }
        await pause(Math.max(pauseMs, Math.min(10_000, 4 * (performance.now() - began))));
      }
    })();
    return () => stop.abort();
  }, [key, reloads]);
  return { ...(state.key === key && state), reload: () => setReloads((count) => count + 1) };
}
