import { useLayoutEffect, useState } from "preact/hooks";
import { useLeaveQuestion } from "../state/leaving";

/** Runs a request that writes to the source. It can be cancelled and started again, and ends with its page. */
export function useWriting(what: "rewind" | "undo") {
  const [running, setRunning] = useState<AbortController>();
  const [isDone, setDone] = useState(false);
  useLeaveQuestion(running && `Leaving this page cancels the ${what}. What it has written stays. Leave anyway?`);
  useLayoutEffect(() => () => running?.abort(), [running]);

  async function run(write: (abort: AbortSignal) => Promise<unknown>) {
    const controller = new AbortController();
    setRunning(controller);
    try {
      await write(controller.signal);
      setDone(true);
    } catch (error) {
      if (!controller.signal.aborted) throw error;
      throw new Error(
        `The ${what} was cancelled, and stops within seconds. What it wrote stays; start it again to finish.`,
      );
    } finally {
      setRunning(undefined);
    }
  }
  return { run, cancel: running && (() => running.abort()), isDone };
}
