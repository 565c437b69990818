/** Reads the findings and the branches of `stead status`. */

import { runUnchecked } from "./server.ts";

export interface Finding {
  category: "broken" | "unprotected" | "advice";
  namespace?: string;
  /** `KIND/NAME`; absent for the cluster. */
  object?: string;
  message: string;
  command: string;
}

export interface Branch {
  name: string;
  source: string;
  phase: string;
  created: string | null;
  refreshed: string | null;
  /** The state, as it follows the name in a sentence. */
  description: string;
}

interface Report {
  /** The most urgent first. */
  findings: Finding[];
  branches?: Branch[];
}

/** Returns the state of one namespace or of the cluster. */
export async function fetchStatus(namespace: string | undefined): Promise<Report> {
  const scope = namespace === undefined ? ["-A"] : ["-n", namespace];
  // The command also exits with 1 if something is broken.
  const { stdout, stderr } = await runUnchecked(["status", ...scope, "-o", "json"]);
  if (stdout === "") throw new Error(stderr.trim());
  return JSON.parse(stdout) as Report;
}
