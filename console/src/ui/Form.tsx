import type { ComponentChildren } from "preact";
import { useAction } from "../state/requests";
import { Notice } from "./status";

function valuesOf(form: HTMLFormElement) {
  const data = new FormData(form);
  const untrimmed = (name: string) => String(data.get(name) ?? "");
  const text = (name: string) => untrimmed(name).trim();
  return {
    untrimmed,
    text,
    checked: (name: string) => data.has(name),
    list: (name: string) =>
      text(name)
        .split(/\s*\n\s*/)
        .filter(Boolean),
  };
}

export type FormValues = ReturnType<typeof valuesOf>;

export interface FormProps {
  /** The label of the button that sends the form. */
  submit: string;
  /** An error that this throws is shown above the buttons. */
  onSubmit: (values: FormValues) => unknown;
  danger?: boolean;
  /** A way back. It is disabled while the form is being sent, since it would not stop the request. */
  buttons?: ComponentChildren;
  children?: ComponentChildren;
}

export function Form({ submit, onSubmit, danger, buttons, children }: FormProps) {
  const { busy, error, run } = useAction();
  return (
    <form
      class="stack"
      onSubmit={(event) => {
        event.preventDefault();
        run(() => onSubmit(valuesOf(event.currentTarget)));
      }}
    >
      {children}
      <Notice tone="bad">{error}</Notice>
      <div class="row buttons">
        {buttons && <fieldset disabled={busy}>{buttons}</fieldset>}
        <button type="submit" class={danger ? "primary danger" : "primary"} aria-busy={busy}>
          {submit}
        </button>
      </div>
    </form>
  );
}
