/** Formats durations, sizes and commands for display. */

/** Formats the time since `from`, such as `3 s`, `5 min`, `2 h` or `4 d`. */
export function age(from: string | undefined, now: number): string {
  const then = Date.parse(from ?? "");
  if (Number.isNaN(then)) return "";
  const seconds = Math.max(0, Math.floor((now - then) / 1000));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} d`;
}

const TIME = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });
const DAY = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });

/** Formats a time, with the date unless it is today. */
export function clock(at: number): string {
  const isToday = new Date(at).toDateString() === new Date().toDateString();
  return isToday ? TIME.format(at) : `${DAY.format(at)} ${TIME.format(at)}`;
}

/** Converts the times in a command's output to the browser's time zone, as a terminal shows them. */
export function localTimes(text: string, timeZone?: string): string {
  // This locale writes dates as ISO 8601 does.
  const format = new Intl.DateTimeFormat("sv-SE", {
    year: "numeric", month: "2-digit", day: "2-digit", hour: "2-digit", minute: "2-digit", second: "2-digit", timeZone,
    timeZoneName: "short",
  });
  return text.replace(/(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d) UTC/g, (_, day: string, time: string) =>
    format.format(new Date(`${day}T${time}Z`)));
}

const SUFFIXES: Record<string, number> = {
  n: 1e-9, u: 1e-6, m: 1e-3, "": 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15,
  Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50,
};

/** Parses a Kubernetes quantity, such as `100m` or `10Gi`. */
export function quantity(text: string | undefined): number | undefined {
  const parts = /^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([A-Za-z]*)$/.exec(text ?? "");
  const factor = SUFFIXES[parts?.[2] ?? ""];
  return parts && factor !== undefined ? Number(parts[1]) * factor : undefined;
}

/** Formats a size, such as `3.4 GiB`. */
export function bytes(value: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  let size = value;
  while (size >= 1024 && unit < units.length - 1) [size, unit] = [size / 1024, unit + 1];
  return `${size >= 100 || unit === 0 ? Math.round(size) : Number(size.toFixed(1))} ${units[unit] ?? ""}`;
}

/** Formats CPU usage in millicores (`120 m`) or cores (`1.5`). */
export function cores(value: number): string {
  return value < 1 ? `${Number((value * 1000).toFixed(value < 0.01 ? 1 : 0))} m` : String(Number(value.toFixed(2)));
}

/** Joins arguments into a command line with shell quoting. */
export function commandLine(args: string[]): string {
  return args.map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)).join(" ");
}

/** Puts an IPv6 address in brackets, for use in a URL or before a port. */
export function bracketed(host: string): string {
  return host.includes(":") ? `[${host}]` : host;
}

/** Strips ANSI escape sequences. */
export function withoutEscapes(text: string): string {
  return text.replace(/\u001b(?:\[[0-?]*[ -/]*[@-~]|\][^\u0007\u001b]*(?:\u0007|\u001b\\)|[@-Z\\-_])/g, "").replace(/\r$/gm, "");
}

/** Formats a count with its noun: `1 pod`, `3 pods`. */
export function plural(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}

/** Joins names, and abbreviates a long list. */
export function listed(names: string[]): string {
  return names.length <= 6 ? names.join(", ") : `${names.slice(0, 5).join(", ")} and ${names.length - 5} more`;
}

const COLLATOR = new Intl.Collator(undefined, { numeric: true });

/** Sorts `db-2` before `db-10`. */
export function compareNames(a: string, b: string): number {
  return COLLATOR.compare(a, b);
}
