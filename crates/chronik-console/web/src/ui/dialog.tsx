// Changes: a button, its dialog with a form, and the confirmation afterwards.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { asError } from "../api";
import { type Children, Message, Notice } from "./basics";
import { type Right, useRefusal } from "./rights";

export const DONE = "chronik.done";

/** The fields of a submitted form. */
export class Fields {
  constructor(private readonly data: FormData) {}

  text(name: string): string {
    return String(this.data.get(name) ?? "");
  }

  all(name: string): string[] {
    return this.data.getAll(name).map(String);
  }

  number(name: string): number | undefined {
    return this.text(name) === "" ? undefined : Number(this.text(name));
  }

  /** Lines of `name=value`. */
  pairs(name: string): [string, string][] {
    const lines = this.text(name).split(/\r?\n/);
    return lines
      .filter((line) => line.trim() !== "")
      .map((line) => {
        const at = line.indexOf("=");
        if (at < 0) throw new Error(`"${line}" is not of the form name=value`);
        return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
      });
  }
}

/** What an action would do. */
export interface DryRun {
  result: ComponentChildren;
  isPossible: boolean;
}

interface Props extends Children {
  label: string;
  title: string;
  /** The label of the submit button, if it differs. */
  verb?: string;
  kind?: "primary" | "danger" | "link";
  /** For a link in a table with `rowKey`: its dialog follows the props, as it does outside tables. */
  isLive?: boolean;
  needs?: Right;
  /** Why this cannot be done now, apart from rights. */
  refusal?: string | false;
  /** The name that the user must type, for a destructive action. */
  confirm?: string;
  /** Runs when the dialog opens. The action can be submitted only after it. */
  dryRun?: () => Promise<DryRun>;
  onClose?: () => void;
  /** Returns the confirmation, or nothing if the dialog has a further step. */
  submit: (fields: Fields) => Promise<string | undefined>;
}

export function Action(props: Props): JSX.Element {
  // A refresh may give a table row other data, so a row's dialog keeps the props that it opened with.
  const [opened, setOpened] = useState<Props>();
  const refusal = useRefusal(props.label, props.needs, props.refusal);
  const close = (): void => {
    setOpened(undefined);
    props.onClose?.();
  };
  return (
    <>
      <button type="button" class={props.kind} disabled={!!refusal} title={refusal} onClick={() => setOpened(props)}>
        {props.label}
      </button>
      {opened && <Dialog {...(props.kind === "link" && !props.isLive ? opened : props)} onClose={close} />}
    </>
  );
}

function Dialog(props: Props): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const [typed, setTyped] = useState("");
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<string>();
  const [dryRun, setDryRun] = useState<DryRun>();
  useLayoutEffect(() => dialog.current?.showModal(), []);
  useEffect(() => {
    props.dryRun?.().then(setDryRun, (thrown) => setError(asError(thrown).message));
  }, []);
  const submit = async (form: HTMLFormElement): Promise<void> => {
    setBusy(true);
    setError(undefined);
    try {
      const detail = await props.submit(new Fields(new FormData(form)));
      if (detail !== undefined) {
        dispatchEvent(new CustomEvent(DONE, { detail }));
        dialog.current?.close();
      }
    } catch (thrown) {
      setError(asError(thrown).message);
    }
    setBusy(false);
  };
  const isDestructive = props.confirm !== undefined;
  // A new preview needs a new confirmation. A deferred effect would erase what has been typed meanwhile.
  useLayoutEffect(() => setTyped(""), [isDestructive]);
  return (
    <dialog ref={dialog} class={props.dryRun && "broad"} onClose={props.onClose} aria-label={props.title}>
      <form
        autocomplete="off"
        onSubmit={(event) => {
          event.preventDefault();
          submit(event.currentTarget);
        }}
      >
        <h2>{props.title}</h2>
        {props.children}
        {dryRun?.result}
        {props.dryRun && !dryRun && !error && <div class="card loading" role="status" aria-label="Planning" />}
        {isDestructive && (
          <Field
            label={
              <>
                Type <code>{props.confirm}</code> to confirm
              </>
            }
          >
            <input name="confirm" value={typed} onInput={(event) => setTyped(event.currentTarget.value)} />
          </Field>
        )}
        {error && (
          <Notice tone="bad">
            <Message text={error} />
          </Notice>
        )}
        <div class="actions">
          <button type="button" onClick={() => dialog.current?.close()}>
            {props.dryRun ? "Close" : "Cancel"}
          </button>
          <button
            type="submit"
            class={isDestructive ? "primary danger" : "primary"}
            disabled={isBusy || (!!props.dryRun && !dryRun?.isPossible) || (isDestructive && typed !== props.confirm)}
          >
            {props.verb ?? props.label}
          </button>
        </div>
      </form>
    </dialog>
  );
}

export function Field({ label, hint, children }: { label: ComponentChildren; hint?: string } & Children): JSX.Element {
  return (
    // biome-ignore lint/a11y/noLabelWithoutControl: the control is among the children
    <label class="field">
      <span>{label}</span>
      {children}
      {hint && <small>{hint}</small>}
    </label>
  );
}

export function Options({ of }: { of: Record<string, string> }): JSX.Element {
  return (
    <>
      {Object.entries(of).map(([value, label]) => (
        <option key={value} value={value}>
          {label}
        </option>
      ))}
    </>
  );
}
