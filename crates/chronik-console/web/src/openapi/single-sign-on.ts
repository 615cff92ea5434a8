// The routes of a login through the identity provider. They need no user.

import { about, boolean, nullable, object, string } from "../schema";

export const signOnRoutes = {
  "GET /oidc": {
    summary: "The provider of single sign-on; null without one",
    response: object({ provider: nullable(object({ name: string, console_url: string })), accepts_tokens: boolean }),
  },
  "POST /oidc/login": {
    summary: "Begin a single sign-on: keep the secret, and send the browser to the URL",
    body: object(
      { return_to: about("The current page, which must be below console_url unless that is empty.", string) },
      { prompt: about("Have the provider ask for credentials again.", boolean) },
    ),
    response: object({ url: string, secret: string }),
  },
  "POST /oidc/session": {
    summary: "Finish a single sign-on, on any node",
    body: object({ secret: string, query: about("The query of the provider's redirect to /oidc-callback.", string) }),
    response: object({ token: string }),
  },
};
