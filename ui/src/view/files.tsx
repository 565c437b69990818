/** Browses the files of a PVC and of its copies. The directory, the copy and the filter are in the URL. */

import type { VNode } from "preact";
import { useRef, useState } from "preact/hooks";

import { download, downloadUrl, fetchFiles, listArguments, type FileLocation, type VolumeFile } from "../data/files.ts";
import { messageOf } from "../data/server.ts";
import type { Action } from "../model/actions.ts";
import { restorePath, trailOf } from "../model/files.ts";
import { LANES } from "../model/moments.ts";
import { bytes, clock, commandLine } from "../model/text.ts";
import type { Page } from "../page.ts";
import { setOptions, type Route } from "../route.ts";
import { Command } from "./common.tsx";
import { usePoll } from "./hooks.ts";
import { Section, Table } from "./section.tsx";
import { StatusIcon } from "./status.tsx";
import type { Recovery } from "./use-recovery.ts";

const INITIAL_ROWS = 20;
/** Each listing is an entry in the audit log, so it is mostly repeated on request. */
const POLL_INTERVAL = 600_000;

interface Props {
  page: Page;
  claim: string;
  route: Route;
  recovery: Recovery;
  onAction: (action: Action) => void;
}

/** Returns the label of each place that can be browsed, by its value of `--from`. */
function sourcesOf({ page, claim, recovery }: Props): Map<string, string> {
  const sources = new Map(page.store.all("persistentvolumeclaims").has(claim) ? [["", "Live volume"]] : []);
  for (const { kind, name, time, copies } of page.permissions.has("restoreBackups") ? recovery.value?.items ?? [] : []) {
    // A standby copy changes while it is read.
    const isReadable = claim in copies && kind !== "Standby";
    // The name of former data is that of one of its volumes.
    const from = kind === "Volume" ? copies[claim]?.split("/").at(-1) ?? name : name;
    if (isReadable) sources.set(from, `${LANES[kind]} of ${clock(Date.parse(time))} · ${name}`);
  }
  return sources;
}

export function Files(props: Props): VNode | null {
  const { page, claim, route, recovery, onAction } = props;
  const [loads, setLoads] = useState(0);
  const trail = useRef<HTMLElement>(null);
  const sources = sourcesOf(props);
  // Once a directory is open, the source changes only by the user's choice.
  const from = route.copy ?? (route.dir === undefined ? sources.keys().next().value : "");
  if (from === undefined) return null;
  const isGone = !sources.has(from) && recovery.value !== undefined;
  const location = { namespace: page.namespace, claim, path: route.dir ?? "/", from };
  const open = (dir: string) => {
    setOptions({ dir, copy: from, name: dir === route.dir ? route.name : "" });
    setLoads(loads + 1);
    // The button that had the focus disappears with its listing.
    trail.current?.focus();
  };
  const tools = (
    <div class="actions">
      <select aria-label="Files of" value={from}
        onChange={(event) => setOptions({ dir: location.path, copy: event.currentTarget.value })}>
        {!sources.has(from) && <option value={from}>{from || "Live volume"}</option>}
        {[...sources].map(([value, label]) => <option key={value} value={value}>{label}</option>)}
      </select>
      <button type="button" onClick={() => open(location.path)}>{route.dir === undefined ? "Browse" : "Refresh"}</button>
    </div>
  );
  const isRestorable = from !== "" && sources.has("");
  // A restore changes the live volume, and a copy changes only by its removal.
  const version = from === "" ? recovery.value?.restores.map(({ name, time }) => `${name} ${time}`).join() : isGone;
  return (
    <Section title="Files" tools={tools}>
      {route.dir === undefined ? <p class="placeholder">Browse the volume or a copy, to download or restore single files.</p> : (
        <>
          <div class="padded period">
            <nav class="trail" aria-label="Directory" ref={trail} tabIndex={-1}>
              {[{ name: claim, path: "/" }, ...trailOf(location.path)].map((each) => (
                <span key={each.path}>
                  <button type="button" class="link" onClick={() => open(each.path)}>{each.name}</button>/
                </span>
              ))}
            </nav>
            <input type="search" aria-label="Filter the names" placeholder="Filter the names" value={route.name ?? ""}
              onInput={(event) => setOptions({ name: event.currentTarget.value })} />
          </div>
          {isGone && from !== "" && <Failure text={`The copy ${from} no longer exists, or cannot be read.`} />}
          <Listing key={`${loads} ${from} ${location.path} ${version}`} location={location} filter={route.name ?? ""}
            onOpen={open} onRestore={isRestorable ? (path) => onAction(restorePath({ ...location, path })) : undefined} />
          <div class="padded"><Command line={`${page.program} ${commandLine(listArguments(location))}`} /></div>
        </>
      )}
    </Section>
  );
}

function Failure({ text }: { text: string }): VNode {
  return <p class="placeholder" role="alert"><StatusIcon state="warning" />{text}</p>;
}

/** Returns the reason for a failure, which follows the name of the copy. */
function reasonOf(error: unknown): string {
  return messageOf(error).split("\n").at(-1)?.replace(/^error: /, "") ?? "";
}

interface ListingProps {
  location: FileLocation;
  filter: string;
  onOpen: (path: string) => void;
  onRestore: ((path: string) => void) | undefined;
}

function Listing({ location, filter, onOpen, onRestore }: ListingProps): VNode {
  const { value, error } = usePoll("", POLL_INTERVAL, () => fetchFiles(location));
  const [failure, setFailure] = useState("");
  if (error) return <Failure text={reasonOf(error)} />;
  if (!value?.length) return <p class="placeholder">{value ? "The directory is empty." : "Loading…"}</p>;
  const files = value.filter(({ name }) => name.toLowerCase().includes(filter.toLowerCase()));
  if (files.length === 0) return <p class="placeholder">None of the {value.length} names contains “{filter}”.</p>;
  const save = (event: Event, { name, path }: VolumeFile) => {
    event.preventDefault();
    setFailure("");
    download({ ...location, path }).catch((cause: unknown) => setFailure(`${name} was not downloaded: ${reasonOf(cause)}`));
  };
  return (
    <>
      {failure && <Failure text={failure} />}
      <Table<VolumeFile> class="stacked files" items={files} keyOf={({ path }) => path} limit={INITIAL_ROWS} columns={{
        Name: ({ name, path, type, target }) => (type === "directory"
          ? <button type="button" class="link" onClick={() => onOpen(path)}>{name}/</button>
          : <>{name}{target !== undefined && <span class="detail"> → {target}</span>}</>),
        Size: ({ size }) => size !== undefined && bytes(size),
        Modified: ({ modified }) => clock(Date.parse(modified)),
        Owner: ({ uid, gid, mode }) => <code>{uid}:{gid} {mode}</code>,
        Actions: (file) => (
          <div class="actions">
            {onRestore && file.type !== "special"
              && <button type="button" aria-label={`Restore ${file.name}`} onClick={() => onRestore(file.path)}>Restore…</button>}
            {file.type === "file" && (
              <a href={downloadUrl({ ...location, path: file.path })} download aria-label={`Download ${file.name}`}
                onClick={(event) => save(event, file)}>Download</a>
            )}
          </div>
        ),
      }} />
    </>
  );
}
