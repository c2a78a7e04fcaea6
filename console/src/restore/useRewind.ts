import { useLayoutEffect, useState } from "preact/hooks";
import type { RewindRequest, RewindView } from "../../generated/api";
import { useDeployment } from "../state/deployment";
import { useLeaveQuestion } from "../state/leaving";

/** Carries out a rewind, which can be cancelled and started again. It never writes on after its page has gone. */
export function useRewind() {
  const { api } = useDeployment();
  const [progress, setProgress] = useState<RewindView>();
  const [remarks, setRemarks] = useState<string[]>([]);
  // Each attempt takes a snapshot, but only the first one has none of the rewind's writes.
  const [snapshot, setSnapshot] = useState<string | null>(null);
  const [running, setRunning] = useState<AbortController>();
  const [isDone, setDone] = useState(false);
  useLeaveQuestion(running && "Leaving this page cancels the rewind. What it has written stays. Leave anyway?");
  useLayoutEffect(() => () => running?.abort(), [running]);

  async function start(request: RewindRequest) {
    const controller = new AbortController();
    setRunning(controller);
    setProgress(undefined);
    setRemarks([]);
    try {
      for await (const line of api.rewind({ ...request, dry_run: false }, controller.signal)) {
        if ("remark" in line) setRemarks((earlier) => [...earlier, line.remark]);
        if (!("rewind" in line)) continue;
        setProgress(line.rewind);
        setSnapshot((first) => first ?? line.rewind.snapshot);
      }
      setDone(true);
    } catch (error) {
      if (!controller.signal.aborted) throw error;
      throw new Error(
        "The rewind was cancelled, and stops within seconds. What it wrote stays; start it again to finish.",
      );
    } finally {
      setRunning(undefined);
    }
  }
  return { start, cancel: running && (() => running.abort()), progress, remarks, snapshot, isDone };
}
