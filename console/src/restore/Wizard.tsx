// What restore, rewind and compare have in common.

import type { ComponentChildren, ComponentType } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { At } from "../../generated/api";
import { collect } from "../api/lines";
import { instantText } from "../model/instant";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { parameter } from "../state/route";
import { InstantPicker } from "../timeline/InstantPicker";
import { Form } from "../ui/Form";
import { Card } from "../ui/layout";
import { useStep } from "./useStep";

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
  const [request, setRequest] = useState(initial);
  const [index, advance] = useStep();
  function next(change: Partial<Request>) {
    setRequest({ ...request, ...change });
    advance();
  }

  // A screen reader announces the new step.
  const list = useRef<HTMLOListElement>(null);
  const announced = useRef(index);
  useLayoutEffect(() => {
    if (announced.current !== index) list.current?.querySelectorAll("li")[index]?.focus();
    announced.current = index;
  }, [index]);

  const Step = Object.values(steps)[index];
  const back = index > 0 && (
    <button type="button" onClick={() => history.back()}>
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
      {Step && <Step request={request} next={next} back={back} />}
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
  const { api, pin } = useDeployment();
  // The bursts only help to choose, so the step also works while the search runs, and if it fails.
  const changes = useLoad((abort) => collect(api.changes({}, abort)));
  const [text, setText] = useState((at === "latest" && parameter(linked)) || instantText(at));
  return (
    <Form submit="Next" buttons={back} onSubmit={() => pin(text).then(onNext)}>
      <InstantPicker text={text} onText={setText} bursts={changes.data?.burst} />
    </Form>
  );
}
