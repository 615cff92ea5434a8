// The login through the identity provider. Only this tab remembers a login that it has begun.

import { call, keepSession } from "./api";

const ATTEMPT = "chronik.sign-on";
const HAS_LOGGED_OUT = "chronik.sign-on.prompt";

interface Attempt {
  secret: string;
  /** The fragment of the page to return to, which cannot name another site. */
  hash: string;
}

export async function beginSignOn(): Promise<void> {
  const body = { return_to: location.href, prompt: localStorage.getItem(HAS_LOGGED_OUT) !== null };
  const { url, secret } = await call("POST /oidc/login", { body, authorization: "" });
  sessionStorage.setItem(ATTEMPT, JSON.stringify({ secret, hash: location.hash } satisfies Attempt));
  location.assign(url);
}

export const isCallback = (): boolean => location.pathname.endsWith("/oidc-callback");

export async function finishSignOn(): Promise<void> {
  const attempt: Attempt | null = JSON.parse(sessionStorage.getItem(ATTEMPT) ?? "null");
  const query = location.search;
  sessionStorage.removeItem(ATTEMPT);
  history.replaceState(null, "", `./${attempt?.hash ?? ""}`);
  if (!attempt) throw new Error("this browser tab has not begun that login; log in again");
  const { token } = await call("POST /oidc/session", { body: { secret: attempt.secret, query }, authorization: "" });
  keepSession(token);
  localStorage.removeItem(HAS_LOGGED_OUT);
}

/** Otherwise the provider would log the same person in again, without a question. */
export function promptAtNextSignOn(): void {
  localStorage.setItem(HAS_LOGGED_OUT, "true");
}
