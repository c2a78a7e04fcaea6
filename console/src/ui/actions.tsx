// Buttons that change something. They appear only if the key has the right.

import { X } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageOf, useAction } from "../state/requests";
import { caller, may, type Right } from "../state/session";
import { Form, type FormProps, type FormValues } from "./Form";
import { Notice } from "./status";

interface DialogProps {
  title: string;
  onClose: () => void;
  children: ComponentChildren;
}

/** The browser keeps the focus inside, closes it on Escape, and returns the focus afterwards. */
export function Dialog({ title, onClose, children }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    element?.querySelector<HTMLElement>("input, select, textarea")?.focus();
    return () => element?.close();
  }, []);
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <div class="stack">
        <div class="heading">
          <h2>{title}</h2>
          <button type="button" class="icon" aria-label="Close" onClick={onClose}>
            <X />
          </button>
        </div>
        {children}
      </div>
    </dialog>
  );
}

function Failure({ error, ...dialog }: Omit<DialogProps, "children"> & { error?: string }) {
  if (!error) return null;
  return (
    <Dialog {...dialog}>
      <Notice tone="bad">{error}</Notice>
    </Dialog>
  );
}

interface ButtonProps {
  label: string;
  right: Right;
  primary?: boolean;
}

/** Asks in a dialog first. */
export function DialogButton({
  label,
  right,
  primary,
  title = label,
  submit = label,
  onSubmit,
  danger,
  children,
}: ButtonProps & Omit<FormProps, "submit" | "buttons"> & { title?: string; submit?: string }) {
  const [isOpen, setOpen] = useState(false);
  const close = () => setOpen(false);
  const [lateError, setLateError] = useState<string>();
  const isShown = useRef(false);
  isShown.current = isOpen;
  async function send(values: FormValues) {
    try {
      await onSubmit(values);
      close();
    } catch (error) {
      // A dialog that was closed meanwhile cannot show the refusal, and the user would assume success.
      if (!isShown.current) setLateError(messageOf(error));
      throw error;
    }
  }
  const back = (
    <button type="button" onClick={close}>
      Back
    </button>
  );
  if (!may(right)) return null;
  return (
    <>
      <button
        type="button"
        class={primary ? "primary" : danger ? "danger" : ""}
        aria-haspopup="dialog"
        onClick={() => setOpen(true)}
      >
        {label}
      </button>
      {isOpen && (
        <Dialog title={title} onClose={close}>
          <Form submit={submit} danger={danger} buttons={back} onSubmit={send}>
            {children}
          </Form>
        </Dialog>
      )}
      <Failure title={title} error={lateError} onClose={() => setLateError(undefined)} />
    </>
  );
}

interface ActionProps extends Omit<ButtonProps, "right"> {
  /** Without one, anybody gets the button. */
  right?: Right;
  action: () => unknown;
  /** Whether the user has already asked for the action on the page before. */
  startsAtOnce?: boolean;
}

/** Acts without a question. */
export function ActionButton({ label, right, primary, action, startsAtOnce }: ActionProps) {
  const { busy, error, run } = useAction();
  const button = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => {
    if (startsAtOnce) button.current?.click();
  }, [startsAtOnce]);
  if (!may(right)) return null;
  return (
    <>
      <button ref={button} type="button" class={primary ? "primary" : ""} aria-busy={busy} onClick={() => run(action)}>
        {label}
      </button>
      <Failure title={label} error={error} onClose={() => run(() => {})} />
    </>
  );
}

/** Guards a whole page, which a link from a colleague can lead to. */
export function Requires({ right, children }: { right?: Right; children: ComponentChildren }) {
  if (may(right)) return <>{children}</>;
  return (
    <Notice tone="info">{`This page needs permission to ${right}, which the role ${caller.value?.role} lacks. Ask an administrator for another key.`}</Notice>
  );
}
