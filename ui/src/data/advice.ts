/** Checks whether the user may run an advised command. */

import { requestJson } from "./server.ts";

/** The number of results that are kept. */
const MAX_RESULTS = 1000;

const results = new Map<string, Promise<string | undefined>>();

/** Returns the permission that the user lacks for a command, such as `create secrets in namespace shop`. */
export function missingPermission(command: string): Promise<string | undefined> {
  if (results.size >= MAX_RESULTS) results.clear();
  const result = results.get(command) ?? check(command);
  results.set(command, result);
  return result;
}

async function check(command: string): Promise<string | undefined> {
  try {
    return (await requestJson<{ denied?: string }>(`/stead/advice?${new URLSearchParams({ command })}`)).denied;
  } catch {
    // An outage must not hide the command that ends it.
    results.delete(command);
    return undefined;
  }
}
