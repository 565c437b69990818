/** The route is stored in the URL fragment, as `#/NAMESPACE` or `#/NAMESPACE/POD`, so links can be shared. */

export interface Route {
  namespace?: string;
  pod?: string;
}

export function parseRoute(hash: string): Route {
  const [namespace, pod] = hash.replace(/^#?\/?/, "").split("/").map(decode);
  return { ...(namespace ? { namespace } : {}), ...(pod ? { pod } : {}) };
}

export function formatRoute({ namespace, pod }: Route): string {
  return `#/${[namespace, pod].flatMap((part) => (part === undefined ? [] : [encodeURIComponent(part)])).join("/")}`;
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return "";
  }
}
