// The logged-in user, for every page.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Response } from "./openapi";

export type Session = Response<"GET /session">;

export const SessionContext = createContext<Session | undefined>(undefined);

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("a page is rendered only with a session");
  return session;
}
