// Hooks that tie requests to the life of a component.

import { signal } from "@preact/signals";
import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

/** The leader decides states and alerts every five seconds, so asking more often would show nothing new. */
const POLL_MS = 5000;

/** Counts the changes that the user has made. Each one refreshes everything that is polled. */
const changes = signal(0);

export interface Loading<T> {
  /** The last answer. It stays while the next one is on its way, and if that fails. */
  data?: T;
  error?: string;
  busy: boolean;
  retry: () => void;
}

type Load<T> = (abort: AbortSignal) => Promise<T>;

export const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

/** Loads at once, and again whenever the value of `inputs` changes. */
export function useLoad<T>(load: Load<T>, inputs: unknown = null): Loading<T> {
  const [attempt, setAttempt] = useState(0);
  const [state, setState] = useState<{ key?: string; data?: T; error?: string }>({});
  const key = JSON.stringify([inputs, attempt]);
  const newest = useRef(load);
  newest.current = load;
  useLayoutEffect(() => {
    const controller = new AbortController();
    const abort = controller.signal;
    newest.current(abort).then(
      (data) => abort.aborted || setState({ key, data }),
      (error) => abort.aborted || setState(({ data }) => ({ key, data, error: messageOf(error) })),
    );
    return () => controller.abort();
  }, [key]);
  const retry = useCallback(() => setAttempt((count) => count + 1), []);
  return { data: state.data, error: state.error, busy: state.key !== key, retry };
}

/** Like `useLoad`, and keeps the answer current while the tab is visible. */
export function usePoll<T>(load: Load<T>, inputs: unknown = null, everyMs = POLL_MS): Loading<T> {
  const loading = useLoad(load, [inputs, changes.value]);
  const { busy, retry } = loading;
  useEffect(() => {
    if (busy) return;
    const poll = () => document.hidden || retry();
    const timer = setInterval(poll, everyMs);
    document.addEventListener("visibilitychange", poll);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", poll);
    };
  }, [busy, retry, everyMs]);
  return loading;
}

/** Runs what the user asked for, one thing at a time. */
export function useAction() {
  const [state, setState] = useState<{ busy: boolean; error?: string }>({ busy: false });
  async function run(action: () => unknown) {
    if (state.busy) return;
    setState({ busy: true });
    try {
      await action();
      setState({ busy: false });
      changes.value++;
    } catch (error) {
      setState({ busy: false, error: messageOf(error) });
    }
  }
  return { ...state, run };
}
