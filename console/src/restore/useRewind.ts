import { useState } from "preact/hooks";
import type { RewindRequest, RewindView } from "../../generated/api";
import { useDeployment } from "../state/deployment";
import { useWriting } from "./useWriting";

/** Carries out a rewind, and follows its progress. */
export function useRewind() {
  const { api } = useDeployment();
  const [progress, setProgress] = useState<RewindView>();
  const [remarks, setRemarks] = useState<string[]>([]);
  // Each attempt takes a snapshot, but only the first one has none of the rewind's writes.
  const [snapshot, setSnapshot] = useState<string | null>(null);
  const { run, cancel, isDone } = useWriting("rewind");

  async function write(request: RewindRequest, abort: AbortSignal) {
    setProgress(undefined);
    setRemarks([]);
    for await (const line of api.rewind({ ...request, dry_run: false }, abort)) {
      if ("remark" in line) setRemarks((earlier) => [...earlier, line.remark]);
      if (!("rewind" in line)) continue;
      setProgress(line.rewind);
      setSnapshot((first) => first ?? line.rewind.snapshot);
    }
  }
  const start = (request: RewindRequest) => run((abort) => write(request, abort));
  return { start, cancel, progress, remarks, snapshot, isDone };
}
