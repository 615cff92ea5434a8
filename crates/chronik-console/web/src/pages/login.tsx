// The login, with the credentials of a Kafka client.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { asError, logIn } from "../api";
import { Message, Notice } from "../ui/basics";
import { Field, Fields } from "../ui/dialog";

export function LoginPage({ onLogin }: { onLogin: () => void }): JSX.Element {
  const [usesToken, setUsesToken] = useState(false);
  const [error, setError] = useState<string>();
  const submit = async (fields: Fields): Promise<void> => {
    const bytes = new TextEncoder().encode(`${fields.text("user")}:${fields.text("password")}`);
    try {
      await logIn(usesToken ? `Bearer ${fields.text("token").trim()}` : `Basic ${btoa(String.fromCharCode(...bytes))}`);
      onLogin();
    } catch (thrown) {
      setError(asError(thrown).message);
    }
  };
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
        <p>Log in with your Kafka credentials. The cluster's ACLs apply here too.</p>
        {usesToken ? (
          <Field label="OAuth access token">
            <textarea name="token" rows={4} required />
          </Field>
        ) : (
          <>
            <Field label="User">
              <input name="user" autocomplete="username" required autofocus />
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
        {error && (
          <Notice tone="bad">
            <Message text={error} />
          </Notice>
        )}
        <button type="submit" class="primary">
          Log in
        </button>
        <button type="button" class="link" onClick={() => setUsesToken(!usesToken)}>
          {usesToken ? "Use a password" : "Use an OAuth token"}
        </button>
      </form>
    </div>
  );
}
