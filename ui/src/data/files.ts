/** Lists and downloads the files of a PVC and of its copies. */

import { request, run } from "./server.ts";

/** A path in a PVC, or in one of its copies. */
export interface FileLocation {
  namespace: string;
  claim: string;
  path: string;
  /** The value of `--from`; empty for the live volume. */
  from: string;
}

/** An item of `stead volume files -o json`. */
export interface VolumeFile {
  name: string;
  path: string;
  type: "directory" | "file" | "symlink" | "special";
  mode: string;
  uid: number;
  gid: number;
  modified: string;
  size?: number;
  target?: string;
}

export function listArguments({ namespace, claim, path, from }: FileLocation): string[] {
  return ["volume", "files", `${claim}:${path}`, ...(from ? [`--from=${from}`] : []), "-n", namespace];
}

/** Returns the entries of a directory, with its subdirectories first. */
export async function fetchFiles(location: FileLocation): Promise<VolumeFile[]> {
  const { items } = JSON.parse((await run([...listArguments(location), "-o", "json"])).stdout) as { items: VolumeFile[] };
  return items.sort((a, b) => Number(b.type === "directory") - Number(a.type === "directory"));
}

export function downloadUrl({ from, ...file }: FileLocation): string {
  return `/stead/download?${new URLSearchParams({ ...file, ...(from && { from }) })}`;
}

/** Has the browser save a file. Throws if it cannot be opened, of which a browser would not show the reason. */
export async function download(location: FileLocation): Promise<void> {
  const href = downloadUrl(location);
  await (await request(href)).body?.cancel();
  Object.assign(document.createElement("a"), { href, download: "" }).click();
}
