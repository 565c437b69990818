/**
 * The route is stored in the URL fragment, so links can be shared. Its path is `#/`, `#/NAMESPACE`, `#/NAMESPACE/POD`
 * or `#/NAMESPACE/TYPE/NAME[/POD]`, and its query has the filter, the display options and the browsed files. A node's
 * page is `#/?node=NAME`.
 */

const OPTIONS = ["node", "q", "status", "kind", "layout", "range", "tab", "copy", "dir", "name"] as const;
/** The types that `stead restore` abbreviates. */
const TYPES = new Map([["sts", "statefulset"], ["deploy", "deployment"]]);

export interface Route extends Partial<Record<(typeof OPTIONS)[number], string>> {
  /** The overview has no namespace. */
  namespace?: string;
  /** The workload or PVC as `TYPE/NAME`. */
  workload?: string;
  /** The pod in the side panel. */
  pod?: string;
}

export function parseRoute(hash: string): Route {
  const [path = "", ...rest] = hash.replace(/^#?\/?/, "").split("?");
  const [namespace, second = "", third, fourth] = path.split("/").map(decode);
  const query = new URLSearchParams(rest.join("?"));
  const entries = [
    ["namespace", namespace], ["workload", third && `${TYPES.get(second) ?? second}/${third}`], ["pod", third ? fourth : second],
    ...OPTIONS.map((key) => [key, query.get(key)]),
  ];
  return Object.fromEntries(entries.filter(([, value]) => value)) as Route;
}

export function formatRoute(route: Route): string {
  const path = [route.namespace, ...(route.workload?.split("/") ?? []), route.pod].flatMap((part) => part || []);
  const query = new URLSearchParams(OPTIONS.flatMap((key) => (route[key] ? [[key, route[key]]] : []))).toString();
  return `#/${path.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
}

export function volumeLink(namespace: string, claim: string): string {
  return formatRoute({ namespace, workload: `pvc/${claim}` });
}

/** Returns the link to the current page, without its options and side panel. */
export function currentPage(): string {
  const { namespace, workload, node } = parseRoute(location.hash);
  return formatRoute({ namespace, workload, node });
}

/** Changes options of the current route, without adding an entry to the browser's history. */
export function setOptions(options: Route): void {
  history.replaceState(null, "", formatRoute({ ...parseRoute(location.hash), ...options }));
  window.dispatchEvent(new Event("hashchange"));
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return "";
  }
}
