/** The placeholder for an empty namespace, with links to namespaces that have StatefulSets. */

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";

import type { KubeObject } from "../data/objects.ts";
import { requestJson } from "../data/server.ts";
import { formatRoute } from "../route.ts";

const ACCEPT = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";
/** One page of results is enough to suggest some namespaces. */
const LIST_LIMIT = 500;

export function EmptyState({ namespace }: { namespace: string }): VNode {
  const [others, setOthers] = useState<string[]>([]);
  useEffect(() => {
    requestJson<{ items?: KubeObject[] }>(`/apis/apps/v1/statefulsets?limit=${LIST_LIMIT}`, { headers: { accept: ACCEPT } })
      .then(({ items }) => setOthers([...new Set((items ?? []).flatMap(({ metadata }) => metadata.namespace ?? []))].sort()))
      // The user may lack permission to list across namespaces.
      .catch(() => setOthers([]));
  }, [namespace]);
  return (
    <div class="empty-state">
      <h2>No workloads</h2>
      <p>The namespace {namespace} has neither StatefulSets nor Deployments. New ones appear automatically.</p>
      {others.length > 0 && (
        <p>There are StatefulSets in {others.map((name, index) => (
          <span key={name}>{index > 0 && ", "}<a href={formatRoute({ namespace: name })}>{name}</a></span>
        ))}.</p>
      )}
    </div>
  );
}
