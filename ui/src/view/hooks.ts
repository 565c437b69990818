/** Hooks that load data. */

import { useEffect, useMemo, useState } from "preact/hooks";

import { isPermanent } from "../data/server.ts";
import { fetchTasks, type Task } from "../data/tasks.ts";
import type { LiveState } from "../live-state.ts";
import { currentPage } from "../route.ts";

/** Keeps a state open while `key` is unchanged, and renders once per frame with changes. */
export function useLive<T extends LiveState>(key: string, open: () => T): T {
  const state = useMemo(open, [key]);
  const [, draw] = useState(0);
  useEffect(() => {
    const end = state.store.onFrame(() => draw((count) => count + 1));
    state.store.changed();
    return () => {
      end();
      state.close();
    };
  }, [state]);
  return state;
}

/** The time in milliseconds after which typing counts as finished. */
const DEBOUNCE_DELAY = 300;

/** Returns the last value that has stayed unchanged for a moment. */
export function useDebounced(value: string): string {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = window.setTimeout(() => setSettled(value), DEBOUNCE_DELAY);
    return () => window.clearTimeout(timer);
  }, [value]);
  return settled;
}

export interface Polled<T> {
  /** The last result. It remains after an error, and while the result for a new key is loading. */
  value?: T;
  error?: unknown;
}

/** Calls `load` when `key` changes, and then every `interval` milliseconds while the tab is visible. */
export function usePoll<T>(key: string, interval: number, load: () => Promise<T>): Polled<T> {
  const [polled, setPolled] = useState<Polled<T>>({});
  useEffect(() => {
    let isActive = true;
    const poll = async () => {
      if (!isActive) return;
      const result: Polled<T> = await load().then((value) => ({ value }), (error: unknown) => ({ error }));
      if (!isActive) return;
      setPolled(({ value }) => ({ value, ...result }));
      // A hidden tab gets no animation frames.
      if (!isPermanent(result.error)) window.setTimeout(() => requestAnimationFrame(() => void poll()), interval);
    };
    void poll();
    return () => {
      isActive = false;
    };
  }, [key, interval]);
  return polled;
}

const TASK_INTERVAL = 1000;

/** Returns the tasks of the current page, newest first. */
export function useTasks({ lastTask }: LiveState): Task[] {
  return usePoll(String(lastTask), TASK_INTERVAL, () => fetchTasks(currentPage())).value ?? [];
}
