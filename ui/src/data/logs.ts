/** Streams the output of `stead logs`. */

import { follow } from "./server.ts";

export interface LogHandlers {
  /** Called before the first output, and again if a lost connection to `stead ui` makes the command start over. */
  onStart: () => void;
  onOutput: (text: string) => void;
  /** Called with the command's warnings and errors. */
  onNotice: (text: string) => void;
  onExit: (code: number) => void;
}

/** Runs `stead logs` with these arguments. Returns a function that stops it. */
export function streamLogs(args: string[], handlers: LogHandlers): () => void {
  const query = new URLSearchParams(args.map((argument) => ["argument", argument]));
  const stop = follow(`/stead/logs?${query}`, {
    onState: (state) => {
      if (state === "open") handlers.onStart();
    },
    onLine: (text) => {
      const { stdout, stderr, exitCode } = JSON.parse(text) as { stdout?: string; stderr?: string; exitCode?: number };
      if (stdout !== undefined) handlers.onOutput(stdout);
      if (stderr !== undefined) handlers.onNotice(stderr);
      if (exitCode === undefined) return;
      stop();
      handlers.onExit(exitCode);
    },
  });
  return stop;
}
