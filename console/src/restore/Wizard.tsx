// What restore, rewind and compare have in common.

import type { ComponentChildren, ComponentType } from "preact";
import { useRef, useState } from "preact/hooks";
import type { At } from "../../generated/api";
import { instantText } from "../model/instant";
import { useDeployment } from "../state/deployment";
import { parameter } from "../state/route";
import { InstantPicker } from "../timeline/InstantPicker";
import { Form } from "../ui/Form";
import { Card } from "../ui/layout";

export interface StepProps<Request> {
  request: Request;
  /** Keeps what the user has chosen, and goes to the next step. */
  next: (change: Partial<Request>) => void;
  /** The button that leads to the step before. */
  back: ComponentChildren;
}

interface Props<Request> {
  title: string;
  about: string;
  initial: Request;
  /** The steps, by their titles. */
  steps: Record<string, ComponentType<StepProps<Request>>>;
}

export function Wizard<Request>({ title, about, initial, steps }: Props<Request>) {
  const [{ index, request }, setState] = useState({ index: 0, request: initial });
  const list = useRef<HTMLOListElement>(null);
  function go(to: number, change?: Partial<Request>) {
    setState({ index: to, request: { ...request, ...change } });
    list.current?.querySelectorAll("li")[to]?.focus();
  }
  const Step = Object.values(steps)[index];
  const back = index > 0 && (
    <button type="button" onClick={() => go(index - 1)}>
      Back
    </button>
  );
  return (
    <Card title={title} about={about}>
      <ol class="steps" aria-label="Steps" ref={list}>
        {Object.keys(steps).map((name, at) => (
          <li key={name} tabIndex={-1} aria-current={at === index && "step"} data-done={at < index}>
            {name}
          </li>
        ))}
      </ol>
      {Step && <Step request={request} next={(change) => go(index + 1, change)} back={back} />}
    </Card>
  );
}

interface InstantStepProps {
  /** `latest` until the user has completed this step. */
  at: At;
  /** The parameter of the address that proposes an instant. */
  linked?: string;
  onNext: (at: At) => void;
  back?: ComponentChildren;
}

export function InstantStep({ at, linked = "at", onNext, back }: InstantStepProps) {
  const { pin } = useDeployment();
  const [text, setText] = useState((at === "latest" && parameter(linked)) || instantText(at));
  return (
    <Form submit="Next" buttons={back} onSubmit={() => pin(text).then(onNext)}>
      <InstantPicker text={text} onText={setText} />
    </Form>
  );
}
