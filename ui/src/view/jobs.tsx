/** The runs of a Job or CronJob, with their pods. */

import type { VNode } from "preact";

import { trueCondition } from "../data/objects.ts";
import type { Run } from "../model/health.ts";
import { age } from "../model/text.ts";
import type { Controls } from "./card.tsx";
import { Age } from "./common.tsx";
import { PodChips } from "./pods.tsx";
import { useLimit } from "./section.tsx";
import { Status } from "./status.tsx";

const INITIAL_RUNS = 5;

export function Runs({ runs, ...controls }: Controls & { runs: Run[] }): VNode {
  const [shown, more] = useLimit(runs, INITIAL_RUNS);
  if (runs.length === 0) return <p class="placeholder">No recent Jobs.</p>;
  return (
    <>
      <ol class="runs">
        {shown.map(({ job, pods, health }) => {
          const start = job.status?.startTime;
          const end = (trueCondition(job, "Complete") ?? trueCondition(job, "Failed"))?.lastTransitionTime;
          return (
            <li key={job.metadata.uid}>
              <div class="headline">
                <Status health={health} />
                <strong>{job.metadata.name}</strong>
                {start && <span class="when"><Age at={start} /> ago{end && `, took ${age(start, Date.parse(end))}`}</span>}
              </div>
              <PodChips {...controls} pods={pods} />
            </li>
          );
        })}
      </ol>
      {more}
    </>
  );
}
