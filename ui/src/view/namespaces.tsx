/** The namespace selector: a dropdown, or a text field if the user cannot list namespaces. */

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";

import type { KubeObject } from "../data/objects.ts";
import { follow } from "../data/server.ts";

interface Message {
  list?: { items?: KubeObject[] };
  type?: string;
  object?: KubeObject;
  error?: unknown;
}

export function Namespaces({ namespace, onNamespace }: { namespace: string; onNamespace: (name: string) => void }): VNode {
  const [names, setNames] = useState<string[]>();
  useEffect(() => {
    const known = new Set<string>();
    return follow(`/stead/watch?path=${encodeURIComponent("/api/v1/namespaces")}`, {
      onState: () => undefined,
      onLine: (text) => {
        const { list, type, object } = JSON.parse(text) as Message;
        if (list) {
          known.clear();
          for (const item of list.items ?? []) known.add(item.metadata.name);
        }
        if (object && type === "DELETED") known.delete(object.metadata.name);
        else if (object) known.add(object.metadata.name);
        if (list || object) setNames([...known].sort());
      },
    });
  }, []);
  if (names === undefined) {
    return (
      <input class="namespace" aria-label="Namespace" placeholder="Namespace" key={namespace} defaultValue={namespace} size={14}
        spellcheck={false} onChange={(event) => onNamespace(event.currentTarget.value.trim())} />
    );
  }
  return (
    <select class="namespace" aria-label="Namespace" value={namespace}
      onChange={(event) => onNamespace(event.currentTarget.value)}>
      {[...new Set(["", ...names, namespace])].map((name) => <option key={name} value={name}>{name || "All namespaces"}</option>)}
    </select>
  );
}
