import { useLayoutEffect, useState } from "preact/hooks";
import { mayLeave } from "../state/leaving";

/** What an entry of the browser's history holds. The user's answers stay in memory, since they may have a password. */
interface Entry {
  wizard: number;
  step: number;
}

/** The number of a wizard's step, and a function that advances it. The browser's Back returns to the step before. */
export function useStep(): [number, () => void] {
  const [step, setStep] = useState(0);
  const [wizard] = useState(Math.random);
  const [address] = useState(location.hash);

  useLayoutEffect(() => {
    function follow(event: PopStateEvent) {
      if (location.hash !== address) return;

      // An entry from before a reload belongs to answers that are gone.
      const entry: Entry | null = event.state;
      if (mayLeave()) setStep(entry?.wizard === wizard ? entry.step : 0);
      else remember({ wizard, step });
    }
    addEventListener("popstate", follow);
    return () => removeEventListener("popstate", follow);
  }, [address, wizard, step]);

  function advance() {
    // The user may have left while the step was being checked.
    if (location.hash !== address) return;

    remember({ wizard, step: step + 1 });
    setStep(step + 1);
  }
  return [step, advance];
}

function remember(entry: Entry) {
  history.pushState(entry, "");
}
