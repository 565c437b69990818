/**
 * The route is stored in the URL fragment, so links can be shared. Its path is `#/`, `#/NAMESPACE`, `#/NAMESPACE/POD`
 * or `#/NAMESPACE/TYPE/NAME[/POD]`, and its query has the filter and display options.
 */

const OPTIONS = ["q", "status", "kind", "layout", "range", "tab"] as const;

export interface Route extends Partial<Record<(typeof OPTIONS)[number], string>> {
  /** The overview has no namespace. */
  namespace?: string;
  /** The workload as `TYPE/NAME`. */
  workload?: string;
  /** The pod in the side panel. */
  pod?: string;
}

export function parseRoute(hash: string): Route {
  const [path = "", ...rest] = hash.replace(/^#?\/?/, "").split("?");
  const [namespace, second, third, fourth] = path.split("/").map(decode);
  const query = new URLSearchParams(rest.join("?"));
  const entries = [
    ["namespace", namespace], ["workload", third && `${second}/${third}`], ["pod", third ? fourth : second],
    ...OPTIONS.map((key) => [key, query.get(key)]),
  ];
  return Object.fromEntries(entries.filter(([, value]) => value)) as Route;
}

export function formatRoute(route: Route): string {
  const path = [route.namespace, ...(route.workload?.split("/") ?? []), route.pod].flatMap((part) => part || []);
  const query = new URLSearchParams(OPTIONS.flatMap((key) => (route[key] ? [[key, route[key]]] : []))).toString();
  return `#/${path.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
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
