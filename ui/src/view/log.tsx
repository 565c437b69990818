/** Streams a container's log. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import type { Pod } from "../data/objects.ts";
import { messageOf, request } from "../data/server.ts";
import { commandLine, withoutEscapes } from "../model/text.ts";
import { Command } from "./common.tsx";

/** The number of lines to request initially, and the number to keep. */
const TAIL = 1000;
const MAX_LINES = 5000;

export function Log({ pod, program }: { pod: Pod; program: string }): VNode {
  const { name, namespace = "default", uid } = pod.metadata;
  const containers = containersOf(pod);
  const [container, setContainer] = useState(containers.at(-1) ?? "");
  const [previous, setPrevious] = useState(false);
  const [follows, setFollows] = useState(true);
  const [failure, setFailure] = useState("");
  const output = useRef<HTMLPreElement>(null);
  // A restarted container has a new log.
  const status = [...(pod.status?.containerStatuses ?? []), ...(pod.status?.initContainerStatuses ?? [])]
    .find((each) => each.name === container);
  const startedAt = status?.state?.running?.startedAt;
  useEffect(() => {
    const stop = new AbortController();
    setFailure("");
    output.current?.replaceChildren();
    const query = new URLSearchParams({ container, tailLines: String(TAIL) });
    if (previous) query.set("previous", "true");
    else if (follows) query.set("follow", "true");
    const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}/log?${query}`;
    read(path, stop.signal, (text) => output.current && append(output.current, text)).catch((error: unknown) => {
      if (!stop.signal.aborted) setFailure(messageOf(error));
    });
    return () => stop.abort();
  }, [name, namespace, uid, container, startedAt, previous, follows]);
  const args = ["logs", name, "-n", namespace, ...(containers.length > 1 ? ["-c", container] : []),
    ...(previous ? ["--previous"] : follows ? ["-f"] : [])];
  return (
    <div class="log-of">
      <div class="choices">
        {containers.length > 1 && (
          <label>Container <select value={container} onChange={(event) => setContainer(event.currentTarget.value)}>
            {containers.map((each) => <option key={each} value={each}>{each}</option>)}
          </select></label>
        )}
        <label><input type="checkbox" checked={follows && !previous} disabled={previous}
          onChange={(event) => setFollows(event.currentTarget.checked)} /> Follow</label>
        <label><input type="checkbox" checked={previous}
          onChange={(event) => setPrevious(event.currentTarget.checked)} /> Before the last restart</label>
      </div>
      {failure !== "" && <p class="failure" role="alert">{failure}</p>}
      <pre class="log" ref={output} tabIndex={0} role="log" aria-live="off" aria-label={`Log of ${name}`} />
      <Command line={`${program} ${commandLine(args)}`} />
    </div>
  );
}

/** Returns the container names: init containers first, and the default container last. */
export function containersOf(pod: Pod): string[] {
  const { initContainers = [], containers = [] } = pod.spec ?? {};
  const main = containers.map((each) => each.name);
  return [...initContainers.map((each) => each.name), ...main.slice(1), ...main.slice(0, 1)];
}

async function read(path: string, signal: AbortSignal, onText: (text: string) => void): Promise<void> {
  const response = await request(path, { signal });
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  if (reader === undefined) return;
  let waiting = "";
  const flush = () => {
    onText(waiting);
    waiting = "";
  };
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    if (waiting === "") requestAnimationFrame(flush);
    waiting += piece.value;
  }
}

/** Appends plain text and drops the oldest lines. Keeps scrolling if the view was at the end. */
function append(output: HTMLElement, text: string): void {
  const atEnd = output.scrollHeight - output.scrollTop - output.clientHeight < 40;
  const pieces = withoutEscapes(text).split(/(?<=\n)/);
  output.append(...pieces.slice(-MAX_LINES));
  while (output.childNodes.length > MAX_LINES) output.firstChild?.remove();
  if (atEnd) output.scrollTop = output.scrollHeight;
}
