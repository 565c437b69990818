/** Announces changes to screen readers and shows command output in a toast. */

import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";

import type { Entry } from "../model/timeline.ts";

/** Changes within this many milliseconds are batched, to avoid flooding screen readers. */
const ANNOUNCE_INTERVAL = 1500;
const MAX_ANNOUNCED = 3;
const TOAST_DURATION = 6000;

export interface AnnouncerState {
  spoken: string;
  shown: string;
  record: (entry: Entry) => void;
  toast: (text: string) => void;
}

export function useAnnouncer(): AnnouncerState {
  const [spoken, setSpoken] = useState("");
  const [shown, setShown] = useState("");
  const handlers = useMemo(() => {
    let waiting: string[] = [];
    let timer: number | undefined;
    let hiding: number | undefined;
    const speak = () => {
      timer = undefined;
      const rest = waiting.length - MAX_ANNOUNCED;
      setSpoken(waiting.slice(0, MAX_ANNOUNCED).join(". ") + (rest > 0 ? `, and ${rest} more changes` : ""));
      waiting = [];
    };
    return {
      record: (entry: Entry) => {
        waiting.push(`${entry.name} ${entry.text}`);
        timer ??= window.setTimeout(speak, ANNOUNCE_INTERVAL);
      },
      toast: (text: string) => {
        setShown(text);
        window.clearTimeout(hiding);
        hiding = window.setTimeout(() => setShown(""), TOAST_DURATION);
      },
    };
  }, []);
  return { spoken, shown, ...handlers };
}

export function Announcer({ announcer }: { announcer: AnnouncerState }): VNode {
  return (
    <>
      <div class="hidden" aria-live="polite">{announcer.spoken}</div>
      <div class={announcer.shown === "" ? "toast" : "toast shown"} role="status">{announcer.shown}</div>
    </>
  );
}
