// Inputs with their labels.

import type { ComponentChildren, InputHTMLAttributes } from "preact";
import { useId, useRef } from "preact/hooks";

/** A pause in typing that is long enough to ask the daemon. */
const TYPING_PAUSE_MS = 250;

interface Labelled {
  label: string;
  hint?: string;
}

function Described({ id, label, hint, children }: Labelled & { id: string; children: ComponentChildren }) {
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children}
      <small id={`${id}-hint`}>{hint}</small>
    </div>
  );
}

const control = (id: string) => ({ id, "aria-describedby": `${id}-hint`, autocomplete: "off", spellcheck: false });

export function Field({
  label,
  hint,
  onValue,
  ...input
}: Labelled & InputHTMLAttributes & { onValue?: (text: string) => void }) {
  const id = useId();
  return (
    <Described id={id} label={label} hint={hint}>
      <input {...control(id)} onInput={(event) => onValue?.(event.currentTarget.value)} {...input} />
    </Described>
  );
}

/** A list with one item per line. */
export function ListField({ label, hint, name, initial = [] }: Labelled & { name: string; initial?: string[] }) {
  const id = useId();
  return (
    <Described id={id} label={label} hint={hint}>
      <textarea {...control(id)} name={name} rows={2} defaultValue={initial.join("\n")} />
    </Described>
  );
}

interface SelectProps<T extends string> extends Labelled {
  /** The labels, by their values. */
  options: Record<T, string>;
  value: T;
  onValue: (value: NoInfer<T>) => void;
}

export function Select<T extends string>({ label, hint, options, value, onValue }: SelectProps<T>) {
  const id = useId();
  return (
    <Described id={id} label={label} hint={hint}>
      <select {...control(id)} value={value} onChange={(event) => onValue(event.currentTarget.value as T)}>
        {Object.entries<string>(options).map(([key, text]) => (
          <option key={key} value={key}>
            {text}
          </option>
        ))}
      </select>
    </Described>
  );
}

type ChoiceProps = Labelled &
  Pick<InputHTMLAttributes, "name" | "checked" | "defaultChecked" | "disabled" | "required" | "onChange"> & {
    type?: "radio";
  };

/** A checkbox, unless `type` makes it a radio button. */
export function Choice({ label, hint, type, ...input }: ChoiceProps) {
  return (
    <label class="choice">
      <input {...(type === "radio" ? { type } : { type: "checkbox" })} {...input} />
      <span>
        <bdi>{label}</bdi> <small>{hint}</small>
      </span>
    </label>
  );
}

/** Keeps its form from being sent until `text` is typed, as the command line does before it destroys something. */
export function TypeToConfirm({ text }: { text: string }) {
  const pattern = text.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&");
  return <Field label={`Type ${text} to confirm`} required pattern={pattern} title={text} />;
}

export function SearchBox({ label, onSearch }: { label: string; onSearch: (text: string) => void }) {
  const timer = useRef(0);
  function schedule(text: string) {
    clearTimeout(timer.current);
    timer.current = window.setTimeout(() => onSearch(text), TYPING_PAUSE_MS);
  }
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      onInput={(event) => schedule(event.currentTarget.value)}
      // Enter would send the surrounding form.
      onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
    />
  );
}
