// The login, through the identity provider or with the credentials of a Kafka client.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { asError, hasSessionEnded, logIn, useQuery } from "../api";
import { beginSignOn } from "../single-sign-on";
import { Message, Notice } from "../ui/basics";
import { Field, Fields } from "../ui/dialog";

export function LoginPage({ onLogin, signOnError }: { onLogin: () => void; signOnError?: string }): JSX.Element | null {
  const signOn = useQuery("GET /oidc", 60_000);
  const provider = signOn.data?.provider;
  const [usesToken, setUsesToken] = useState(false);
  const [error, setError] = useState(signOnError);
  const submit = async (fields: Fields): Promise<void> => {
    const bytes = new TextEncoder().encode(`${fields.text("user")}:${fields.text("password")}`);
    try {
      await logIn(usesToken ? `Bearer ${fields.text("token").trim()}` : `Basic ${btoa(String.fromCharCode(...bytes))}`);
      onLogin();
    } catch (thrown) {
      setError(asError(thrown).message);
    }
  };
  if (!signOn.data && !signOn.error) return null;
  return (
    <div class="alone">
      <form
        class="card"
        onSubmit={(event) => {
          event.preventDefault();
          submit(new Fields(new FormData(event.currentTarget)));
        }}
      >
        <h1 class="brand">
          <img src="console/icon.svg" alt="" /> Chronik
        </h1>
        {error ? (
          <Notice tone="bad">
            <Message text={error} />
          </Notice>
        ) : (
          hasSessionEnded() && (
            <Notice tone="plain">
              Your session has ended: it has expired, your account has changed, or most nodes have stopped since the
              login. Log in again.
            </Notice>
          )
        )}
        {provider && <SignOnButton name={provider.name} url={provider.console_url} onError={setError} />}
        <p>{provider ? "Or use" : "Log in with"} your Kafka credentials. The cluster's ACLs apply here too.</p>
        {usesToken ? (
          <Field label="OAuth access token">
            <textarea name="token" rows={4} required />
          </Field>
        ) : (
          <>
            <Field label="User">
              <input name="user" autocomplete="username" required autofocus={!provider} />
            </Field>
            <Field label="Password">
              <input name="password" type="password" autocomplete="current-password" required />
            </Field>
          </>
        )}
        {!isSecureContext && (
          <Notice tone="warn">
            This connection is not encrypted. Set chronik.http.tls to protect your credentials.
          </Notice>
        )}

        <button type="submit" class={provider ? undefined : "primary"}>
          Log in
        </button>
        {signOn.data?.accepts_tokens && (
          <button type="button" class="link" onClick={() => setUsesToken(!usesToken)}>
            {usesToken ? "Use a password" : "Use an OAuth token"}
          </button>
        )}
      </form>
    </div>
  );
}

function SignOnButton({
  name,
  url,
  onError,
}: {
  name: string;
  url: string;
  onError: (message?: string) => void;
}): JSX.Element {
  const [isBusy, setIsBusy] = useState(false);
  if (!location.href.startsWith(url)) {
    return (
      <Notice tone="plain">
        To log in with {name}, open <a href={`${url}${location.hash}`}>{url}</a>.
      </Notice>
    );
  }
  const begin = async (): Promise<void> => {
    onError(undefined);
    setIsBusy(true);
    await beginSignOn().catch((thrown) => onError(asError(thrown).message));
    setIsBusy(false);
  };
  return (
    <button type="button" class="primary" disabled={isBusy} onClick={begin}>
      Log in with {name}
    </button>
  );
}
