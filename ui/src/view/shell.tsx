/** A shell in a container. The large terminal bundle is loaded on demand. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import type { Pod } from "../data/objects.ts";
import { containersOf } from "../model/pod.ts";
import { commandLine } from "../model/text.ts";
import type { openTerminal } from "../terminal.ts";
import { Command } from "./common.tsx";

/** Runs bash if it is installed, otherwise sh. */
const SHELL = ["sh", "-c", "command -v bash >/dev/null && exec bash || exec sh"];

/** The shell keeps running while it is hidden. */
export function Shell({ pod, program, isHidden }: { pod: Pod; program: string; isHidden: boolean }): VNode {
  const { name, namespace = "default" } = pod.metadata;
  const containers = containersOf(pod);
  const [container, setContainer] = useState(containers[0] ?? "");
  const [round, setRound] = useState(0);
  const [ended, setEnded] = useState<string>();
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => {
    let close: (() => void) | undefined;
    let stopped = false;
    setEnded(undefined);
    const query = new URLSearchParams({ container, stdin: "true", stdout: "true", tty: "true" });
    for (const word of SHELL) query.append("command", word);
    const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}/exec?${query}`;
    void load().then((open) => {
      if (!stopped && element.current) close = open(element.current, path, setEnded);
    }, () => setEnded("the terminal could not be loaded"));
    return () => {
      stopped = true;
      close?.();
    };
  }, [name, namespace, container, round]);
  const args = ["exec", "-it", name, "-n", namespace, ...(containers.length > 1 ? ["-c", container] : []), "--", "sh"];
  return (
    <div class="shell-of" hidden={isHidden}>
      {containers.length > 1 && (
        <div class="choices">
          <label>Container <select value={container} onChange={(event) => setContainer(event.currentTarget.value)}>
            {containers.map((each) => <option key={each} value={each}>{each}</option>)}
          </select></label>
        </div>
      )}
      <div class="shell" ref={element} />
      {ended !== undefined && (
        <p role="status">{ended} <button type="button" onClick={() => setRound(round + 1)}>Open another</button></p>
      )}
      <Command line={`${program} ${commandLine(args)}`} />
    </div>
  );
}

async function load(): Promise<typeof openTerminal> {
  const address = new URL("terminal.js", import.meta.url).href;
  return ((await import(address)) as { openTerminal: typeof openTerminal }).openTerminal;
}
