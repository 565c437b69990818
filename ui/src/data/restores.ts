/** Creates Restore objects, as `stead backup restore --only` does. */

import type { Restore } from "./objects.ts";
import { post, request, requestJson } from "./server.ts";
import { pathOf } from "./watch.ts";

export function createRestore(namespace: string, spec: Restore["spec"]): Promise<Restore> {
  const object = { apiVersion: "stead.dev/v1", kind: "Restore", metadata: { generateName: "restore-" }, spec };
  return requestJson<Restore>(pathOf("restores", namespace), post(object));
}

export async function deleteRestore({ metadata }: Restore): Promise<void> {
  await request(`${pathOf("restores", metadata.namespace)}/${metadata.name}`, { method: "DELETE" });
}
