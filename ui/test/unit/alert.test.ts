import assert from "node:assert/strict";
import { test } from "node:test";

import { alertDetails, firingAlerts, withProgram } from "../../src/model/alert.ts";

test("critical alerts are first, and silenced ones last", () => {
  const alert = (name: string, severity: string, state: string, silencedUntil?: string) =>
    ({ metadata: { name }, spec: { severity }, status: { state, silencedUntil } });
  const alerts = [
    alert("silenced", "critical", "Firing", "2026-01-03"), alert("warning", "warning", "Firing"),
    alert("expired", "critical", "Firing", "2026-01-01"), alert("a", "critical", "Pending"), alert("b", "critical", "Resolved"),
  ];
  const names = firingAlerts(alerts, Date.parse("2026-01-02")).map(({ metadata }) => metadata.name);
  assert.deepEqual(names, ["expired", "warning", "silenced"]);
});

test("commands select the session's cluster", () => {
  assert.equal(withProgram("stead down && stead up", "stead --context '$&'", "default"),
    "stead --context '$&' down && stead up");
  assert.equal(withProgram("systemctl restart stead --now", "other", "default"), "systemctl restart stead --now");
  assert.equal(withProgram("stead delete pod db-0", "stead", "shop"), "stead -n default delete pod db-0");
  assert.equal(withProgram("stead delete pod db-0 -n blog", "stead", "shop"), "stead delete pod db-0 -n blog");
});

test("details repeat neither the summary nor the command", () => {
  const spec = { summary: "db is down", command: "stead fix", description: "db is down\n└ cause\n→ run: stead fix\n→ wait\n" };
  assert.deepEqual(alertDetails({ metadata: { name: "a" }, spec }), ["└ cause\n→ run:", "→ wait"]);
});
