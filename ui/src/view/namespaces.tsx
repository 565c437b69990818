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
      <label class="namespace">Namespace <input value={namespace} size={12} spellcheck={false}
        onChange={(event) => onNamespace(event.currentTarget.value.trim())} /></label>
    );
  }
  const all = names.includes(namespace) ? names : [namespace, ...names];
  return (
    <label class="namespace">Namespace <select value={namespace} onChange={(event) => onNamespace(event.currentTarget.value)}>
      {all.map((name) => <option key={name} value={name}>{name}</option>)}
    </select></label>
  );
}
