/** Reads the findings of `stead status`. */

import { runUnchecked } from "./server.ts";

export interface Finding {
  category: "broken" | "unprotected" | "advice";
  namespace?: string;
  /** `KIND/NAME`; absent for the cluster. */
  object?: string;
  message: string;
  command: string;
}

/** Returns the findings of one namespace or of the cluster, the most urgent first. */
export async function fetchFindings(namespace: string | undefined): Promise<Finding[]> {
  const scope = namespace === undefined ? ["-A"] : ["-n", namespace];
  // The command also exits with 1 if something is broken.
  const { stdout, stderr } = await runUnchecked(["status", ...scope, "-o", "json"]);
  if (stdout === "") throw new Error(stderr.trim());
  return (JSON.parse(stdout) as { findings: Finding[] }).findings;
}
