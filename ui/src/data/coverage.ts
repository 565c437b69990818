/** Polls the leader's answers to whether each workload is backed up, which `stead status` also reports. */

import { fetchRisks } from "./history.ts";
import { isPermanent } from "./server.ts";

/** The time between two requests, in milliseconds. */
const POLL_INTERVAL = 10_000;

export interface LastBackup {
  id: string;
  time: string;
  repository: string;
}

/** A workload or PVC, with its backup or the reason why it has none. */
export interface BackupState {
  namespace: string;
  kind: string;
  name: string;
  backup?: LastBackup;
  problem?: { reason: string; message: string };
}

/** Returns the state of an object, if the leader has reported it. */
export type Coverage = (object: { namespace: string; kind: string; name: string }) => BackupState | undefined;

export function coverageOf(states: BackupState[]): Coverage {
  const keyOf = ({ namespace, kind, name }: Parameters<Coverage>[0]) => `${namespace}/${kind}/${name}`;
  const byKey = new Map(states.map((state) => [keyOf(state), state]));
  return (object) => byKey.get(keyOf(object));
}

/** Reports the coverage of one namespace, or of all, until it is stopped. `refresh` skips the current interval. */
export function pollCoverage(
  namespace: string | undefined, onResult: (coverage: Coverage) => void,
): { refresh: () => void; stop: () => void } {
  let timer: number | undefined;
  let isStopped = false;
  const poll = async () => {
    timer = undefined;
    try {
      const { items, backups = [] } = await fetchRisks(namespace, { backups: "true" });
      if (isStopped) return;
      onResult(coverageOf(backups as BackupState[]));
      // A leader of an earlier release responds with all risks instead, which is too costly to repeat.
      if (items.length > 0) return;
    } catch (error) {
      if (isStopped || isPermanent(error)) return;
    }
    timer = window.setTimeout(() => void poll(), POLL_INTERVAL);
  };
  void poll();
  return {
    refresh: () => {
      if (timer === undefined || isStopped) return;
      window.clearTimeout(timer);
      void poll();
    },
    stop: () => {
      isStopped = true;
      window.clearTimeout(timer);
    },
  };
}
