/** Browses the files of a PVC and of its copies. */

import type { VNode } from "preact";
import { useRef, useState } from "preact/hooks";

import { downloadUrl, fetchFiles, listArguments, type FileLocation, type VolumeFile } from "../data/files.ts";
import { messageOf } from "../data/server.ts";
import type { Action } from "../model/actions.ts";
import { restorePath, sourcesOf, trailOf } from "../model/files.ts";
import { bytes, clock, commandLine } from "../model/text.ts";
import type { VolumeCopy } from "../model/volume.ts";
import type { Page } from "../page.ts";
import { Command } from "./common.tsx";
import { usePoll } from "./hooks.ts";
import { Section, Table } from "./section.tsx";

const INITIAL_ROWS = 20;
/** Each listing is an entry in the audit log, so it is mostly repeated on request. */
const POLL_INTERVAL = 600_000;

interface Props {
  page: Page;
  claim: string;
  copies: VolumeCopy[];
  onAction: (action: Action) => void;
}

export function Files({ page, claim, copies, onAction }: Props): VNode | null {
  const [selected, setSelected] = useState<string>();
  const [path, setPath] = useState("/");
  const [loads, setLoads] = useState(0);
  const trail = useRef<HTMLElement>(null);
  const sources = sourcesOf(copies).filter(({ from }) => from === "" || page.permissions.has("restoreBackups"));
  const source = sources.find(({ from }) => from === selected) ?? sources[0];
  if (source === undefined) return null;
  const location = { namespace: page.namespace, claim, path, from: source.from };
  const open = (directory: string) => {
    setPath(directory);
    setLoads(loads + 1);
    // The button that had the focus disappears with its listing.
    if (loads > 0) trail.current?.focus();
  };
  const tools = (
    <div class="actions">
      <select aria-label="Files of" value={source.from} onChange={(event) => {
        setSelected(event.currentTarget.value);
        setLoads(loads + 1);
      }}>
        {sources.map(({ from, label }) => <option key={from} value={from}>{label}</option>)}
      </select>
      <button type="button" onClick={() => setLoads(loads + 1)}>{loads === 0 ? "Browse" : "Refresh"}</button>
    </div>
  );
  const isRestorable = source.from !== "" && page.store.all("persistentvolumeclaims").has(claim);
  return (
    <Section title="Files" tools={tools}>
      {loads === 0 ? <p class="placeholder">Browse the volume or a copy, to download or restore single files.</p> : (
        <>
          <nav class="padded trail" aria-label="Directory" ref={trail} tabIndex={-1}>
            {[{ name: claim, path: "/" }, ...trailOf(path)].map((each) => (
              <span key={each.path}>
                <button type="button" class="link" onClick={() => open(each.path)}>{each.name}</button>/
              </span>
            ))}
          </nav>
          <Listing key={`${loads} ${source.from}`} location={location} onOpen={open}
            onRestore={isRestorable ? (file) => onAction(restorePath({ ...location, path: file })) : undefined} />
          <div class="padded"><Command line={`${page.program} ${commandLine(listArguments(location))}`} /></div>
        </>
      )}
    </Section>
  );
}

interface ListingProps {
  location: FileLocation;
  onOpen: (path: string) => void;
  onRestore: ((path: string) => void) | undefined;
}

function Listing({ location, onOpen, onRestore }: ListingProps): VNode {
  const { value, error } = usePoll("", POLL_INTERVAL, () => fetchFiles(location));
  // The reason is the last line, after the name of the copy.
  if (error) return <p class="placeholder" role="alert">{messageOf(error).split("\n").at(-1)}</p>;
  if (!value?.length) return <p class="placeholder">{value ? "The directory is empty." : "Loading…"}</p>;
  return (
    <Table<VolumeFile> class="stacked files" items={value} keyOf={({ path }) => path} limit={INITIAL_ROWS} columns={{
      Name: ({ name, path, type, target }) => (type === "directory"
        ? <button type="button" class="link" onClick={() => onOpen(path)}>{name}/</button>
        : <>{name}{target !== undefined && <span class="detail"> → {target}</span>}</>),
      Size: ({ size }) => size !== undefined && bytes(size),
      Modified: ({ modified }) => clock(Date.parse(modified)),
      Owner: ({ uid, gid, mode }) => <code>{uid}:{gid} {mode}</code>,
      Actions: ({ name, path, type }) => (
        <div class="actions">
          {onRestore && type !== "special"
            && <button type="button" aria-label={`Restore ${name}`} onClick={() => onRestore(path)}>Restore…</button>}
          {type === "file" && <a href={downloadUrl({ ...location, path })} download aria-label={`Download ${name}`}>Download</a>}
        </div>
      ),
    }} />
  );
}
