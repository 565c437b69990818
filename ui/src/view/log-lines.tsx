/** Shows the output of one run of `stead logs`. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { streamLogs } from "../data/logs.ts";
import { lineFilter, patternOf } from "../model/log.ts";
import { plural } from "../model/text.ts";

/** The number of lines to keep. */
const MAX_LINES = 5000;

interface Props {
  name: string;
  /** The arguments after `stead logs`. A change needs a new key. */
  args: string[];
  search: string;
  /** Whether the API server responds. */
  isConnected: boolean;
}

export function LogLines({ name, args, search, isConnected }: Props): VNode {
  const output = useRef<HTMLPreElement>(null);
  const [attempt, setAttempt] = useState(0);
  const [count, setCount] = useState<number>();
  const [notice, setNotice] = useState("");
  const [exitCode, setExitCode] = useState<number>();
  const isFollowing = args.includes("-f");
  const retry = () => setAttempt(attempt + 1);
  useEffect(() => {
    let show: (chunk: string | undefined) => void = () => undefined;
    return streamLogs(args, {
      onStart: () => {
        output.current?.replaceChildren();
        show = lineWriter(output.current, search, setCount);
        setCount(undefined);
        setNotice("");
        setExitCode(undefined);
      },
      onOutput: (text) => {
        show(text);
        if (isFollowing) setNotice("");
      },
      onNotice: (text) => setNotice((earlier) => (earlier.includes(text) ? earlier : earlier + text)),
      onExit: (code) => {
        show(undefined);
        setExitCode(code);
      },
    });
  }, [attempt]);
  useEffect(() => {
    // After an outage, a running command resumes by itself, and a failed one starts over.
    if (isConnected && exitCode) retry();
    else if (isConnected && exitCode === undefined) setNotice("");
  }, [isConnected]);
  const limit = (count ?? 0) > MAX_LINES ? `; showing the last ${MAX_LINES}` : "";
  const result = count === undefined ? "Searching…" : plural(count, search === "" ? "line" : "matching line") + limit;
  return (
    <>
      {notice !== "" && (
        <p class="failure" role="alert">
          {notice.trim()} {Boolean(exitCode) && <button type="button" onClick={retry}>Try again</button>}
        </p>
      )}
      {(search !== "" || (limit !== "" && !isFollowing)) && <p class="detail" role="status">{result}</p>}
      <pre class="log" ref={output} tabIndex={0} role="log" aria-live="off" aria-label={`Log of ${name}`} />
      {isFollowing && exitCode === 0 && <p class="detail">The container has ended.</p>}
    </>
  );
}

/** Returns a function that shows the matching lines of each chunk, at most once per frame. `undefined` ends the log. */
function lineWriter(output: HTMLElement | null, search: string, onCount: (count: number) => void) {
  const filter = lineFilter(search);
  let waiting: string[] = [];
  let count = 0;
  let isScheduled = false;
  const flush = () => {
    isScheduled = false;
    if (output) append(output, waiting.splice(0).map((line) => highlight(line, search)));
    onCount(count);
  };
  return (chunk: string | undefined) => {
    const lines = filter(chunk);
    waiting = waiting.concat(lines).slice(-MAX_LINES);
    count += lines.length;
    if (!isScheduled) requestAnimationFrame(flush);
    isScheduled = true;
  };
}

function highlight(line: string, search: string): Node | string {
  if (search === "") return line;
  const element = document.createElement("span");
  for (const [index, part] of line.split(patternOf(search)).entries()) {
    element.append(index % 2 === 0 ? part : Object.assign(document.createElement("mark"), { textContent: part }));
  }
  return element;
}

/** Appends lines and drops the oldest. Keeps scrolling if the view was at the end. */
function append(output: HTMLElement, lines: (Node | string)[]): void {
  const atEnd = output.scrollHeight - output.scrollTop - output.clientHeight < 40;
  output.append(...lines);
  while (output.childNodes.length > MAX_LINES) output.firstChild?.remove();
  if (atEnd) output.scrollTop = output.scrollHeight;
}
