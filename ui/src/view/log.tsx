/** Streams and searches a container's log. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { fetchTimeline } from "../data/history.ts";
import { controllerOf, type Pod } from "../data/objects.ts";
import { HttpError, messageOf, request } from "../data/server.ts";
import { lineFilter, patternOf } from "../model/log.ts";
import { commandLine, plural } from "../model/text.ts";
import type { Page } from "../page.ts";
import { Command } from "./common.tsx";
import { useDebounced } from "./hooks.ts";

/** The number of lines to request initially, and the number to keep. */
const TAIL = 1000;
const MAX_LINES = 5000;
const MAX_EARLIER_PODS = 50;

/** The parts of a log, with their query parameters and the flags of `stead logs`. */
const SOURCES = {
  follow: { label: "Live", query: { follow: "true" }, flags: ["-f"] },
  current: { label: "Until now", query: {}, flags: [] },
  previous: { label: "Before the last restart", query: { previous: "true" }, flags: ["--previous"] },
  history: { label: "Last 7 days, with earlier pods", query: { history: "true", sinceSeconds: "604800" }, flags: ["--since=7d"] },
};
type Source = keyof typeof SOURCES;

export function Log({ pod, page }: { pod: Pod; page: Page }): VNode {
  const { namespace, program, session } = page;
  const { name, uid } = pod.metadata;
  const containers = containersOf(pod);
  const [container, setContainer] = useState(containers.at(-1) ?? "");
  const [source, setSource] = useState<Source>("follow");
  const [typed, setTyped] = useState("");
  const search = useDebounced(typed);
  // A restarted container has a new log.
  const status = [...(pod.status?.containerStatuses ?? []), ...(pod.status?.initContainerStatuses ?? [])]
    .find((each) => each.name === container);
  // A search reads the whole log.
  const query = new URLSearchParams({ container, ...SOURCES[source].query, ...(search === "" && { tailLines: String(TAIL) }) });
  const pathOf = (pod: string) =>
    `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(pod)}/log?${query}`;
  const path = pathOf(name);
  // The earlier pods of a Deployment had other names.
  const deployment = source === "history" ? deploymentOf(pod) : undefined;
  const earlierPaths = async () => (deployment === undefined ? [] : (await replacedPods(page, deployment)).map(pathOf));
  const target = deployment === undefined ? name : `deploy/${deployment}`;
  const args = ["logs", target, "-n", namespace, ...(containers.length > 1 ? ["-c", container] : []), ...SOURCES[source].flags];
  return (
    <div class="log-of">
      <div class="choices">
        <input type="search" aria-label="Search the log" placeholder="Search the log" value={typed}
          onInput={(event) => setTyped(event.currentTarget.value)}
          // Escape clears the search before it closes the panel.
          onKeyDown={(event) => typed !== "" && event.stopPropagation()} />
        {containers.length > 1 && (
          <select aria-label="Container" value={container} onChange={(event) => setContainer(event.currentTarget.value)}>
            {containers.map((each) => <option key={each} value={each}>{each}</option>)}
          </select>
        )}
        <select aria-label="Period" value={source} onChange={(event) => setSource(event.currentTarget.value as Source)}>
          {Object.entries(SOURCES).filter(([value]) => value !== "history" || session.isStead)
            .map(([value, { label }]) => <option key={value} value={value}>{label}</option>)}
        </select>
      </div>
      <Lines key={[path, search, uid, status?.state?.running?.startedAt].join()} name={name} path={path}
        earlierPaths={earlierPaths} search={search} />
      <Command line={`${program} ${commandLine(args)}${search && ` | grep -iF -e ${commandLine([search])}`}`} />
    </div>
  );
}

function deploymentOf(pod: Pod): string | undefined {
  const [owner, suffix] = [controllerOf(pod), `-${pod.metadata.labels?.["pod-template-hash"] ?? ""}`];
  return owner?.kind === "ReplicaSet" && owner.name.endsWith(suffix) ? owner.name.slice(0, -suffix.length) : undefined;
}

/** Returns the names of a Deployment's latest deleted pods, oldest first. */
async function replacedPods({ namespace, store }: Page, name: string): Promise<string[]> {
  const { items } = await fetchTimeline(namespace, { kind: "Deployment", name, since: "7d", limit: "10000" });
  const names = new Set(items.filter(({ kind }) => kind === "Pod").map((entry) => entry.name));
  return [...names].filter((pod) => !store.all("pods").has(pod)).slice(-MAX_EARLIER_PODS);
}

interface LinesProps {
  name: string;
  path: string;
  /** Returns the logs that precede `path`. */
  earlierPaths: () => Promise<string[]>;
  search: string;
}

function Lines({ name, path, earlierPaths, search }: LinesProps): VNode {
  const output = useRef<HTMLPreElement>(null);
  const [count, setCount] = useState<number>();
  const [failure, setFailure] = useState("");
  useEffect(() => {
    const stop = new AbortController();
    const show = async (log: string) => {
      const response = await request(log, { signal: stop.signal });
      // The header names the nodes whose lines are missing.
      const warning = response.headers.get("warning");
      if (warning !== null) setFailure(warning.replace(/299 - /g, ""));
      setCount((total) => total ?? 0);
      await read(response, search, (lines, added) => {
        if (output.current) append(output.current, lines.map((line) => highlight(line, search)));
        setCount((total = 0) => total + added);
      });
    };
    const report = (error: unknown) => stop.signal.aborted || setFailure(messageOf(error));
    const showAll = async () => {
      for (const log of await earlierPaths()) {
        // A pod that never started has no log.
        await show(log).catch((error: unknown) => (error instanceof HttpError && error.code === 404) || report(error));
      }
      await show(path);
    };
    showAll().catch(report);
    return () => stop.abort();
  }, []);
  const result = count === undefined ? "Searching…"
    : plural(count, "matching line") + (count > MAX_LINES ? `; showing the last ${MAX_LINES}` : "");
  return (
    <>
      {failure !== "" && <p class="failure" role="alert">{failure}</p>}
      {search !== "" && (count !== undefined || failure === "") && <p class="detail" role="status">{result}</p>}
      <pre class="log" ref={output} tabIndex={0} role="log" aria-live="off" aria-label={`Log of ${name}`} />
    </>
  );
}

/** Returns the container names: init containers first, and the default container last. */
export function containersOf(pod: Pod): string[] {
  const { initContainers = [], containers = [] } = pod.spec ?? {};
  const main = containers.map((each) => each.name);
  return [...initContainers.map((each) => each.name), ...main.slice(1), ...main.slice(0, 1)];
}

/** Calls `onLines` at most once per frame, with the last of the new matching lines and the count of all of them. */
async function read(response: Response, search: string, onLines: (lines: string[], added: number) => void): Promise<void> {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  const filter = lineFilter(search);
  let waiting: string[] = [];
  let added = 0;
  const flush = () => {
    onLines(waiting.splice(0), added);
    added = 0;
  };
  while (reader) {
    const { value, done } = await reader.read();
    const lines = filter(value);
    if (waiting.length === 0 && lines.length > 0) requestAnimationFrame(flush);
    waiting = waiting.concat(lines).slice(-MAX_LINES);
    added += lines.length;
    if (done) return;
  }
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
